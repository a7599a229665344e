// The trusts of a service: from the subject, through its approval, to the manifest of a pod.

import { call } from "../../server.mjs";
import { openAction } from "../../ui/action.mjs";
import { h, replace } from "../../ui/dom.mjs";
import { panel } from "../../ui/panel.mjs";
import { address, go } from "../../ui/visit.mjs";
import {
  button,
  commandBlock,
  commandOnly,
  field,
  form,
  input,
  mono,
  notes,
  notice,
  pairs,
  select,
  table,
} from "../../ui/widgets.mjs";
import { distrustButton } from "./changes.mjs";
import { stepList } from "./parts.mjs";

/** @import { Results, Trust } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */
/** @typedef {{ name: string } & Results["services/show"]} Service */

/**
 * @param {Visit} visit
 * @param {Service} service
 */
export function trusts(visit, service) {
  const { name, issuers, trusts: present, workload_step } = service;
  const steps = h("div");
  const show = (/** @type {Record<string, string>} */ { issuer, subject }) =>
    replace(steps, nextStep(visit, service, issuer, subject));
  const subject = visit.query.get("subject") ?? "";
  const prepare = form(
    "filters",
    show,
    field("Issuer", select("issuer", issuers)),
    field(
      "Subject",
      input("subject", { required: true, placeholder: "system:serviceaccount:shop:billing", value: subject }),
    ),
    h("button", {}, "Prepare the trust"),
  );
  prepare.oninput = () => replace(steps);
  if (subject && issuers.length === 1) show({ issuer: issuers[0], subject });
  return [
    present.length > 0 && [
      table(
        present,
        {
          Issuer: (trust) => trust.issuer,
          Subject: (trust) => h("div.wrap", {}, mono(trust.subject)),
          Claims: (trust) => pairs(trust.claims),
          Change: (trust) => distrustButton(visit, name, trust, present),
        },
        "",
      ),
      stepList([workload_step]),
      podForm(visit, name, present),
    ],
    notes("A workload with an OIDC token needs no certificate. The terms of its issuer say who approves the trust."),
    issuers.length
      ? prepare
      : commandOnly("The share holders must register an issuer first.", "conclave issuer add --help"),
    steps,
  ];
}

/**
 * @param {Visit} visit
 * @param {Service} service
 * @param {string} issuer
 * @param {string} subject
 */
function nextStep(visit, { name, workload_step }, issuer, subject) {
  const trust = { role: name, issuer, subject };
  const wildcard = () =>
    subject.endsWith("*") && notice("warn", "The final * admits every subject with this beginning");
  const add = () =>
    openAction(visit, {
      name: "roles/trust",
      title: "Trust this subject",
      label: "Trust",
      phrase: `trust ${name}`,
      body: [h("p", {}, "Whoever controls ", mono(subject), ` at ${issuer} gets all rights of the role.`), wildcard()],
      parameters: () => trust,
      done() {
        go(address("access/service", { name }));
        return "The subject is trusted.";
      },
    });
  return panel(visit, async (options) => {
    const { rule, subject_prefix } = await call("services/workload", { trust }, options);
    if (rule === "share-holders") {
      return [
        wildcard(),
        notes(
          "The share holders must sign this trust, outside the console.",
          subject_prefix && `The issuer's terms cover only subjects that begin with \`${subject_prefix}\`.`,
        ),
        stepList([...(await call("services/trust", trust, options)), workload_step]),
      ];
    }
    return [
      notes(rule === "two-person" && "A second person of your account approves. Then you repeat this step."),
      h("div.row", {}, button("Trust this subject", add, "primary")),
    ];
  });
}

/**
 * @param {Visit} visit
 * @param {string} role
 * @param {Trust[]} present
 */
function podForm(visit, role, present) {
  const pods = present.filter(({ subject }) => /^system:serviceaccount:[^:]+:/.test(subject));
  if (pods.length === 0) return null;
  const lines = h("div");
  const write = form(
    "filters",
    ({ choice, image, endpoint }) => {
      const { issuer, subject } = pods[Number(choice)];
      const manifest = panel(visit, async (options) => {
        const { pod } = await call("services/workload", { trust: { role, issuer, subject }, image, endpoint }, options);
        return commandBlock(
          pod ?? "",
          "Start the pod in its existing namespace, with your CA file in CONCLAVE_CA_CERT",
        );
      });
      replace(lines, manifest);
    },
    field(
      "Service account",
      select(
        "choice",
        pods.map((it, index) => [String(index), `${it.subject.split(":").slice(2).join("/")} (${it.issuer})`]),
      ),
    ),
    field("Image", input("image", { required: true })),
    field(
      "SigV4 listener",
      input("endpoint", { required: true, pattern: "https://.+", placeholder: "https://kms.example.com:7443" }),
    ),
    h("button", {}, "Write the manifest"),
  );
  write.oninput = () => replace(lines);
  return [write, lines];
}

// One audit entry, with the explanation of its decision and its receipt.

import { isFurtherAccount } from "../health.mjs";
import { call } from "../server.mjs";
import { download, h } from "../ui/dom.mjs";
import { number, utc } from "../ui/format.mjs";
import { loadButton, panel } from "../ui/panel.mjs";
import { badge, button, card, chips, facts, heading, link, mono, notes, notice, pairs, prose } from "../ui/widgets.mjs";
import { isKeyArn, nameOf, readKeyNames, resourceLink } from "./audit/key-names.mjs";
import { linkStatements } from "./audit/statements.mjs";

/** @import { Entry } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */

/** @param {Visit} visit */
export function entryView(visit) {
  const index = Number(visit.query.get("index"));
  return [
    heading(`Audit entry ${index}`, null),
    panel(visit, async (options) => {
      const entry = await call("audit/entry", { index }, options);
      const names = await readKeyNames([entry], options);
      const reader = { session: visit.session, isFurtherAccount: await isFurtherAccount(visit), names };
      const receipt = !reader.isFurtherAccount && receiptCard(visit, index);
      return h(
        "div.columns",
        {},
        card("Request", [request(names, entry), notes(names.note)]),
        h("div.stack", {}, card("Decision", decision(reader, entry), badge(entry.outcome)), receipt),
      );
    }),
  ];
}

/**
 * @param {import("./audit/key-names.mjs").KeyNames} names
 * @param {Entry} entry
 */
function request(names, entry) {
  const resources = entry.resources.map((resource) => [
    h("p", {}, resourceLink(names, resource, entry)),
    resource.startsWith("arn:") && h("p.note", {}, mono(resource)),
  ]);
  return facts({
    Time: `${utc(entry.time_ms)} UTC`,
    Action: entry.action,
    Principal: link(entry.principal, "audit", { principal: entry.principal }),
    Roles: chips(entry.roles),
    "Emergency roles": pairs(entry.temporary_roles),
    Resources: resources.length > 0 && resources,
    Parameters: pairs(entry.parameters),
    Context: pairs(entry.encryption_context),
    Source: mono(entry.source_address),
    Certificate: mono(entry.certificate_serial),
    "Access key": mono(entry.access_key_id),
    Node: entry.node,
    Region: entry.region,
    "Request id": mono(entry.request_id),
  });
}

/**
 * @param {import("./audit/statements.mjs").Reader} reader
 * @param {Entry} entry
 */
function decision(reader, entry) {
  const checks = entry.checks.map(({ allowed, action, resource, explanation, values }) =>
    notice(
      allowed ? "good" : "bad",
      `${allowed ? "Allowed" : "Denied"}: ${action} on ${nameOf(reader.names, resource)}`,
      h(
        "div.sentences",
        {},
        explanation.split(/(?<=\n)/).map((line) => h("p", {}, linkStatements(reader, entry, line, resource))),
      ),
      pairs(values.map((it) => ({ name: it.key, value: it.values.join(", ") }))),
    ),
  );
  // A statement does not tell to which of several keys it belongs.
  const keys = [...new Set(entry.checks.map((check) => check.resource).filter(isKeyArn))];
  const deciders = entry.decided_by.map((name) =>
    h("span.chip", {}, linkStatements(reader, entry, name, keys.length === 1 ? keys[0] : "")),
  );
  return [
    checks.length ? checks : notes("No policy was evaluated."),
    facts({
      "Decided by": deciders.length > 0 && h("span.chips", {}, deciders),
      "Approved by": chips(entry.approval?.signatures.map((signature) => signature.approver) ?? []),
      "The caller saw": entry.reason,
    }),
  ];
}

/**
 * @param {Visit} visit
 * @param {number} index
 */
function receiptCard(visit, index) {
  const name = `receipt-${index}.txt`;
  const target = h(
    "div",
    {},
    notes(
      "A receipt proves to others that this entry is in the signed log.",
      `On the command line: \`conclave audit receipt --index ${index} --out ${name}\``,
    ),
  );
  const make = loadButton(visit, "Make a receipt", target, async (options) => {
    const { receipt, origin, size } = await call("audit/receipt", { index }, options);
    return [
      notice(
        "good",
        `Proven: entry ${index} of ${origin}`,
        prose(
          `Signed at ${number(size)} entries. Others check it with \`conclave audit verify-receipt --in ${name}\`.`,
        ),
      ),
      h(
        "div.row",
        {},
        button("Download the receipt", () => download(name, receipt), "primary"),
      ),
    ];
  });
  return card("Receipt", target, make);
}

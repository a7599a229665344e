// The grants of a key.

import { call } from "../../server.mjs";
import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { day, shortResource } from "../../ui/format.mjs";
import { pager, panel } from "../../ui/panel.mjs";
import { button, card, chips, facts, field, input, mono, pairs, select, table } from "../../ui/widgets.mjs";
import { goWithWarnings, isActive, nameOf, pairsInput, readPairs, rowButton, SYMMETRIC } from "./forms.mjs";

/** @import { Grant, KeyDetails } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

const CONSTRAINTS = [
  ["", "Any"],
  ["subset", "Includes these pairs"],
  ["exact", "Has exactly these pairs"],
];

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 */
export function grantsCard(visit, key) {
  const list = panel(visit, async (options) => {
    const marker = visit.query.get("marker") ?? "";
    const { items, next } = await call("keys/grants", { key: key.id, marker }, options);
    const rows = table(
      items,
      {
        Grantee: (grant) => [
          h("div.wrap", {}, principal(key, grant.grantee)),
          grant.retiring && h("p.note", {}, `Can be retired by ${principal(key, grant.retiring)}`),
        ],
        Operations: (grant) => chips(grant.operations),
        Context: describeContext,
        Grant: (grant) => [h("div.wrap", {}, grant.name), mono(grant.id.slice(0, 8))],
        Created: (grant) => h("time", {}, day(grant.created_ms)),
        "": (grant) => rowButton("Revoke", grant.id.slice(0, 8), () => revokeGrant(visit, key, grant)),
      },
      marker ? "The key has no further grants." : "The key has no grants.",
    );
    return [rows, pager(visit, next)];
  });
  return card("Grants", list, isActive(key) && button("Create a grant", () => createGrant(visit, key)));
}

/**
 * The short name of a principal or a role of the key's account. Any other keeps its ARN, which names the account.
 * @param {KeyDetails} key
 * @param {string} arn
 */
function principal(key, arn) {
  return arn.split(":")[4] === key.arn.split(":")[4] ? shortResource(arn).replace(/^user\//, "") : arn;
}

/** @param {Grant} grant */
function describeContext({ context, context_subset }) {
  if (context.length + context_subset.length === 0) return "Any";
  return [
    context.length > 0 && h("p", {}, "Exactly ", pairs(context)),
    context_subset.length > 0 && h("p", {}, "Includes ", pairs(context_subset)),
  ];
}

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 */
function createGrant(visit, key) {
  const boxes = key.grant_operations.map((operation) => input("", { type: "checkbox", value: operation }));
  const choices = h(
    "div.choices",
    { role: "group", "aria-label": "Operations" },
    boxes.map((box) => h("label.choice", {}, box, box.value)),
  );
  const constraint = select("constraint", CONSTRAINTS);
  const contextPairs = pairsInput("context", { required: true, disabled: true });
  constraint.onchange = () => {
    contextPairs.disabled = !constraint.value;
  };
  openAction(visit, {
    name: "keys/grant",
    title: `Create a grant: ${nameOf(key)}`,
    label: "Create",
    hasRequestId: true,
    body: [
      field("Grantee", input("grantee", { required: true, placeholder: "A principal, role/NAME, or an ARN" })),
      h("p.note", {}, "Operations"),
      choices,
      key.spec === SYMMETRIC && [field("Encryption context", constraint), field("Pairs", contextPairs)],
      h(
        "div.filters",
        {},
        field("Name (optional)", input("name")),
        field("Retiring principal (optional)", input("retiring")),
      ),
    ],
    parameters: ({ constraint: kind, context, ...values }) => ({
      ...values,
      key: key.id,
      operations: boxes.filter((box) => box.checked).map((box) => box.value),
      constraint: kind ? { is_exact: kind === "exact", pairs: readPairs(context) } : null,
    }),
    done: ({ warnings }) => goWithWarnings("The grant is created", warnings),
  });
}

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 * @param {Grant} grant
 */
function revokeGrant(visit, key, grant) {
  openAction(visit, {
    name: "keys/revoke-grant",
    title: `Revoke a grant: ${nameOf(key)}`,
    label: "Revoke",
    phrase: `revoke ${grant.id.slice(0, 8)}`,
    body: [
      h("p", {}, "The grant ends at once, on all nodes. Roles, the key policy and other grants still apply."),
      facts({ Grantee: principal(key, grant.grantee), Operations: chips(grant.operations) }),
    ],
    parameters: () => ({ key: key.id, grant: grant.id }),
    done: "The grant is revoked.",
  });
}

// Principals, services, roles, certificates, denials, approvals and accounts.

import { call } from "../server.mjs";
import { h } from "../ui/dom.mjs";
import { day, utc } from "../ui/format.mjs";
import { pager, panel } from "../ui/panel.mjs";
import { address, go } from "../ui/visit.mjs";
import { badge, button, chips, commandOnly, heading, link, mono, notes, pairs, table } from "../ui/widgets.mjs";
import { accounts } from "./access/accounts.mjs";
import { certificateState, principalCell, signInCell } from "./access/credentials.mjs";
import { services } from "./access/service.mjs";
import { approvals, waitingNotice } from "./approvals.mjs";
import { entryList } from "./audit.mjs";

/** @import { CallOptions } from "../server.mjs" */
/** @import { Visit } from "../ui/visit.mjs" */
/** @typedef {(visit: Visit, options: CallOptions, marker: string) => Promise<import("../ui/dom.mjs").Child>} Tab */

/** @type {[string, Tab][]} */
const TABS = [
  ["Principals", principals],
  ["Services", services],
  ["Roles", roles],
  ["Certificates", certificates],
  ["Denials", (visit, options, marker) => entryList(visit, options, { outcome: "denied", marker })],
  ["Approvals", approvals],
  ["Accounts", accounts],
];

/** @param {Visit} visit */
export function accessView(visit) {
  const [chosen, load] = TABS.find(([name]) => name.toLowerCase() === visit.query.get("tab")) ?? TABS[0];
  const tabs = TABS.map(([name]) =>
    h("a", { href: address("access", { tab: name.toLowerCase() }), "aria-current": name === chosen && "page" }, name),
  );
  return [
    heading(
      "Access",
      "Who may do what, who was denied, and what waits for approval.",
      button("Give a service access", () => go(address("access/give")), "primary"),
    ),
    chosen !== "Approvals" && waitingNotice(visit),
    h("nav.tabs", { "aria-label": "Access" }, tabs),
    h(
      "section.card",
      {},
      panel(visit, (options) => load(visit, options, visit.query.get("marker") ?? "")),
    ),
  ];
}

/**
 * @template {{ name: string }} Item
 * @param {Item[]} items
 */
function byName(items) {
  return items.toSorted((a, b) => a.name.localeCompare(b.name));
}

/** @type {Tab} */
async function principals(visit, options, marker) {
  const { items, next } = await call("principals", { marker }, options);
  return [
    table(
      byName(items),
      {
        Principal: principalCell,
        "Sign-in": (it) => signInCell(it.sign_in),
        Roles: (it) => [
          chips(it.roles),
          it.temporary_roles.map(({ role, until_ms }) => badge(`${role} until ${utc(until_ms)} UTC`, "bad")),
        ],
        Tags: (it) => pairs(it.tags),
        "Second factor": (it) => (it.has_mfa ? badge("enrolled", "good") : h("span.muted", {}, "none")),
        "Access keys": (it) => it.access_keys.length,
        Created: (it) => h("time", {}, day(it.created_ms)),
      },
      "No principals.",
    ),
    pager(visit, next),
    commandOnly("The console creates principals only for services.", "conclave principal create --help"),
  ];
}

/** @type {Tab} */
async function roles(visit, options, marker) {
  const { items, next } = await call("roles", { marker }, options);
  return [
    table(
      byName(items),
      {
        Role: (role) => h("strong", {}, role.name),
        Kind: (role) => (role.built_in ? badge("built in") : badge("custom", "info")),
        Description: (role) => h("div.wrap", {}, role.description),
        "Trusted subjects": (role) => chips(role.trusted_subjects),
        Policies: (role) =>
          h(
            "div.row",
            {},
            role.policies.map((policy) =>
              link(policy, "access/policy", { role: role.name, policy, built_in: role.built_in ? "yes" : "" }),
            ),
          ),
      },
      "No roles.",
    ),
    pager(visit, next),
    commandOnly("The console creates roles only for services.", "conclave role create --help"),
  ];
}

/** @type {Tab} */
async function certificates(visit, options, marker) {
  const { items, next } = await call("certificates", { marker }, options);
  return [
    table(
      byName(items),
      {
        Name: ({ name, kind }) => (kind === "client" ? link(name, "access/principal", { name }) : name),
        Kind: (it) => it.kind,
        State: (it) => [
          certificateState(it),
          it.token &&
            h("p.note", {}, `Token of ${it.token.creator}, with the roles: ${it.token.roles.join(", ") || "none"}`),
        ],
        Serial: (it) => mono(it.serial),
        "Valid until (UTC)": (it) => h("time", {}, utc(it.not_after_ms)),
        "Last use (UTC)": (it) => h("time", {}, utc(it.last_use_ms) || "never"),
      },
      "The domain has seen no certificate yet.",
    ),
    pager(visit, next),
    notes("A replaced certificate needs no renewal, but works until its end unless you revoke it."),
    commandOnly("The console revokes only clients' certificates.", "conclave certificate revoke SERIAL --node NAME"),
  ];
}

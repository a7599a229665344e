// The page of one principal.

import { call } from "../../server.mjs";
import { h } from "../../ui/dom.mjs";
import { count, utc } from "../../ui/format.mjs";
import { loadButton, panel } from "../../ui/panel.mjs";
import {
  badge,
  card,
  chips,
  commandOnly,
  facts,
  foldedTable,
  heading,
  link,
  mono,
  notes,
  notice,
  pairs,
  table,
} from "../../ui/widgets.mjs";
import { entryList } from "../audit.mjs";
import { removeButton, revokeButton, roleButton } from "./changes.mjs";
import { certificateState, signInCell, signInWarnings } from "./credentials.mjs";
import { actionsCell, isOpenToken, keyCell, stepList, tokenStep } from "./parts.mjs";

/** @import { Certificate, Limit, Principal } from "../../calls.d.ts" */
/** @import { CallOptions } from "../../server.mjs" */
/** @import { Child } from "../../ui/dom.mjs" */
/** @import { Visit } from "../../ui/visit.mjs" */

/** @param {Visit} visit */
export function principalView(visit) {
  const name = visit.query.get("name") ?? "";
  const search = { principal: name };
  const inAudit = { ...visit, path: "audit", query: new URLSearchParams(search) };
  return [
    heading(name, link("All principals", "access")),
    panel(visit, (options) => cards(visit, name, options)),
    card(
      "Recent use",
      panel(visit, (options) => entryList(inAudit, options, search)),
      link("Search the audit log", "audit", search),
    ),
  ];
}

/**
 * @param {Visit} visit
 * @param {string} name
 * @param {CallOptions} options
 */
async function cards(visit, name, options) {
  const { principal, certificates, has_let_in, limits, offline_steps } = await call(
    "principals/show",
    { name },
    options,
  );
  const credentials = certificates
    ? [
        card("Certificates", certificateTable(visit, certificates, has_let_in)),
        card("Open tokens", [
          tokenTable(visit, certificates),
          principal && !offline_steps && replacement(visit, principal),
        ]),
        offline_steps &&
          card("New credentials", [
            h("p", {}, "Without an issuing CA there are no tokens, so the offline CA signs a new certificate."),
            stepList(offline_steps),
            notes("Work in a new directory. The old certificates keep working until you revoke them."),
          ]),
      ]
    : card("Certificates", notes("You lack the right to list certificates and tokens."));
  if (!principal) {
    const cause = "It was removed, has not enrolled yet, is in another account, or is a node or a trusted subject.";
    return [notice("info", "No principal of your account has this name", cause), !!certificates?.length && credentials];
  }
  const isOwn = name === visit.session.principal;
  return [
    principal.suspended_ms > 0 &&
      notice(
        "bad",
        `Suspended since ${utc(principal.suspended_ms)} UTC`,
        commandOnly("Its credentials and grants do not work.", "conclave principal resume NAME"),
      ),
    signInWarnings(principal),
    h(
      "div.columns",
      {},
      card("Details", details(principal, has_let_in), !isOwn && removeButton(visit, name, has_let_in)),
      card("Roles", roles(visit, principal, isOwn)),
    ),
    limits.length > 0 && [card("Limits", limitTable(limits)), alertsCard(visit, name)],
    credentials,
    card(
      "Keys that it can use",
      panel(visit, (inner) => usableKeys(visit, name, "", inner)),
    ),
  ];
}

/**
 * @param {Visit} visit
 * @param {string} name
 */
function alertsCard(visit, name) {
  const search = { principal: name, requests: "alerts" };
  const inAudit = { ...visit, path: "audit", query: new URLSearchParams(search) };
  return card(
    "Latest alerts",
    panel(visit, (options) => entryList(inAudit, options, search)),
    link("Alerts of all principals", "audit", { requests: "alerts" }),
  );
}

/** @param {Limit[]} limits */
function limitTable(limits) {
  return [
    table(
      limits,
      {
        Statement: (it) => mono(it.statement),
        Effect: (it) => it.effect,
        "Uses in the last hour": (it) => [
          `${it.uses} of ${it.uses_max} `,
          it.uses >= it.uses_max && badge("reached", "bad"),
        ],
      },
      "Its roles have no limit.",
    ),
    notes("A use counts for 60 to 65 minutes. A key's policy can have further limits."),
  ];
}

/**
 * @param {Visit} visit
 * @param {Principal} principal
 */
function replacement(visit, { name, roles, is_marked }) {
  if (is_marked) {
    return commandOnly(
      "A person comes back with a new key, whose fingerprint the console cannot pass.",
      "conclave certificate token NAME --replace --person FINGERPRINT",
    );
  }
  return (
    !roles.includes("operator") && [
      notes("If the certificate has expired, or is revoked or lost, a new token keeps the name."),
      panel(visit, (options) => tokenStep(visit, { name, roles, replace: true }, "Replace the credentials", options)),
    ]
  );
}

/**
 * @param {Principal} principal
 * @param {string[]} hasLetIn
 */
function details(principal, hasLetIn) {
  const links = (/** @type {string[]} */ names) =>
    names.length > 0 &&
    h(
      "div.row",
      {},
      names.map((name) => link(name, "access/principal", { name })),
    );
  return [
    facts({
      "Sign-in": signInCell(principal.sign_in),
      Mark: principal.is_marked ? badge("person", "info") : "none",
      Created: `${utc(principal.created_ms)} UTC`,
      "Let in by": links(principal.enrolled_by),
      "Has let in": links(hasLetIn),
      Tags: pairs(principal.tags),
      "Second factor": principal.has_mfa ? badge("enrolled", "good") : "none",
      "Access keys": chips(principal.access_keys) || "none",
    }),
    principal.suspended_ms === 0 && commandOnly("One command stops it at once.", "conclave principal suspend NAME"),
    commandOnly("The console does not change tags.", "conclave principal set-tags --help"),
    principal.access_keys.length > 0 && commandOnly("It does not delete access keys.", "conclave access-key delete ID"),
  ];
}

/**
 * @param {Visit} visit
 * @param {Principal} principal
 * @param {boolean} isOwn
 */
function roles(visit, principal, isOwn) {
  return [
    principal.roles.map((role) => h("div.heading", {}, chips([role]), !isOwn && roleButton(visit, principal, role))),
    principal.temporary_roles.map(({ role, until_ms }) => badge(`${role} until ${utc(until_ms)} UTC`, "bad")),
    notes(principal.roles.length === 0 && "It has no lasting role.", isOwn && "Nobody can change their own roles."),
    principal.temporary_roles.length > 0 &&
      commandOnly("The console does not end a temporary role.", "conclave access end ROLE --principal NAME"),
    commandOnly("The console adds only the role of a service.", "conclave principal set-roles --help"),
  ];
}

/**
 * @param {Visit} visit
 * @param {Certificate[]} all
 * @param {string[]} hasLetIn
 */
function certificateTable(visit, all, hasLetIn) {
  const certificates = all.filter((it) => !it.token && !it.state.endsWith("token"));
  return [
    foldedTable(
      certificates.toSorted((a, b) => b.not_before_ms - a.not_before_ms),
      {
        Serial: (it) => mono(it.serial),
        State: certificateState,
        "Valid until (UTC)": (it) => h("time", {}, utc(it.not_after_ms)),
        "Last use (UTC)": (it) => h("time", {}, utc(it.last_use_ms) || "never"),
        // The renewals of an expired certificate can still work.
        Change: (it) => ["valid", "expired"].includes(it.state) && revokeButton(visit, it, hasLetIn),
      },
      "The domain has seen no certificate of this name.",
    ),
    notes("After a leak, revoke the earliest certificate that may have leaked. Its renewals stop with it."),
    commandOnly("An unused certificate of the offline CA is not listed.", "conclave certificate revoke --file FILE"),
  ];
}

/**
 * @param {Visit} visit
 * @param {Certificate[]} all
 */
function tokenTable(visit, all) {
  return table(
    all.filter(isOpenToken),
    {
      Serial: (it) => mono(it.serial),
      State: (it) => (it.state === "token" ? badge("open") : badge("suspended")),
      Creator: (it) => it.token?.creator,
      Roles: (it) => chips(it.token?.roles ?? []),
      "Valid until (UTC)": (it) => h("time", {}, utc(it.not_after_ms)),
      Change: (it) => revokeButton(visit, it),
    },
    "No token is open.",
  );
}

/**
 * Examines a page of keys, and the next on demand.
 * @param {Visit} visit
 * @param {string} name
 * @param {string} marker
 * @param {CallOptions} options
 * @returns {Promise<Child>}
 */
async function usableKeys(visit, name, marker, options) {
  const page = await call("principals/keys", { name, marker }, options);
  const { items, next, examined, unread, further_named, is_listed } = page;
  const more = h("div");
  if (next) more.append(loadButton(visit, "Examine more keys", more, (inner) => usableKeys(visit, name, next, inner)));
  return [
    table(items, { Key: keyCell, Actions: (key) => actionsCell(key.actions) }, "It can use none of the examined keys."),
    notes(
      `Examined: ${count(examined, "key")}${next ? ", and the account has more" : ""}.`,
      "The page of a key also shows who could give themselves access.",
      unread > 0 && `Incomplete: you may not read the policy or the grants of ${count(unread, "key")}.`,
      further_named > 0 &&
        `Incomplete: its roles name ${count(further_named, "more key")}, which appear only if your account lists them.`,
      !is_listed && "Incomplete: you may not list keys, so only those that its roles name were examined.",
    ),
    more,
  ];
}

// The parts that the pages of services and principals share.

import { call } from "../../server.mjs";
import { h } from "../../ui/dom.mjs";
import { aliasList, shortResource, utc } from "../../ui/format.mjs";
import { go } from "../../ui/visit.mjs";
import { badge, button, commandBlock, link, notice, table } from "../../ui/widgets.mjs";
import { TOKEN_SECONDS, tokenButton } from "./changes.mjs";

/** @import { ActionRight, Certificate, KeyEffect, Step, TokenTerms } from "../../calls.d.ts" */
/** @import { CallOptions } from "../../server.mjs" */
/** @import { Visit } from "../../ui/visit.mjs" */

/** @param {{ arn: string, aliases: string[] }} key */
export function keyName(key) {
  return aliasList(key.aliases) || shortResource(key.arn);
}

/** @param {{ arn: string, aliases: string[], state: string }} key */
export function keyCell(key) {
  return h(
    "div.row",
    {},
    link(keyName(key), "keys/show", { key: key.arn }),
    key.state && key.state !== "Enabled" && badge(key.state),
  );
}

/**
 * @param {ActionRight[]} rights
 * @param {boolean} isUnheld whether nobody has the rights at present
 */
export function actionsCell(rights, isUnheld = false) {
  const groups = Map.groupBy(rights, ({ access, conditions }) => JSON.stringify([access, conditions]));
  return [...groups.values()].map((group) =>
    h(
      "div.wrap",
      {},
      isUnheld ? badge(`would be ${group[0].access}`, "plain") : badge(group[0].access),
      " ",
      group.map((right) => right.action).join(", "),
      group[0].conditions.map((condition, index) => h("p.note", {}, index > 0 && "or ", condition)),
    ),
  );
}

/**
 * @param {KeyEffect[]} effects
 * @param {boolean} isUnheld whether the role exists, but nobody holds it
 */
export function effectTable(effects, isUnheld = false) {
  const outcome = (/** @type {KeyEffect} */ key) => {
    if (key.unread) return [badge("unknown", "warn"), h("p.note.wrap", {}, key.unread)];
    return key.actions.length ? actionsCell(key.actions, isUnheld) : badge("no chosen action fits this key", "warn");
  };
  return [
    table(effects, { Key: keyCell, "For a holder of the role": outcome }, "No keys."),
    effects.map(
      (key) =>
        key.obstacle !== null &&
        notice(
          "warn",
          `A policy keeps the service away from ${keyName(key)}`,
          h("pre", { tabindex: 0 }, key.obstacle),
          h("p", {}, link("Edit the key's policy", "keys/policy", { key: key.arn.split("/").at(-1) ?? "" })),
        ),
    ),
  ];
}

/** @param {Step[]} steps */
export function stepList(steps) {
  return steps.map(({ label, lines }) => commandBlock(lines, label));
}

/** @param {Certificate} certificate */
export function isOpenToken({ state }) {
  return state === "token" || state === "suspended-token";
}

/** @param {Certificate} token */
export function openTokenNotice(token) {
  return token.state === "token"
    ? notice(
        "info",
        `A token is open until ${utc(token.not_after_ms)} UTC`,
        "It cannot be downloaded again. If the file is lost, withdraw the token, and ask for a new one.",
      )
    : notice("warn", "A token is suspended", "It works again if its creator or its approver gets a lost right back.");
}

/**
 * The next step towards a token: to ask for it, to wait for the approval, or to download it.
 * @param {Visit} visit
 * @param {Omit<TokenTerms, "lifetime_seconds">} wanted
 * @param {string} label of the button that asks
 * @param {CallOptions} options
 */
export async function tokenStep(visit, wanted, label, options) {
  const requests = visit.session.is_team ? [] : await call("approvals/open", {}, options);
  const isWanted = (/** @type {TokenTerms | null} */ token) =>
    token?.name === wanted.name && token.replace === wanted.replace && `${token.roles}` === `${wanted.roles}`;
  const fitting = requests.filter(({ token }) => isWanted(token));
  const own = fitting.find(({ requester }) => requester === visit.session.principal);
  const approvals = () => link("Access, Approvals", "access", { tab: "approvals" });
  if (!own?.token) {
    return [
      fitting.map(({ requester }) => notice("info", `${requester} has asked for this token`, "See ", approvals(), ".")),
      h("div.row", {}, tokenButton(visit, { ...wanted, lifetime_seconds: TOKEN_SECONDS }, label)),
    ];
  }
  if (own.approved_by.length >= own.needed) {
    return [
      notice("good", `Approved by ${own.approved_by.join(", ")}`),
      h("div.row", {}, tokenButton(visit, own.token, "Download the token")),
    ];
  }
  const approval = { action: "approvals/approve", parameters: { id: own.id, digest: own.digest } };
  const command = await call("command", approval, options);
  return [
    notice(
      "info",
      `This step waits for another person: ${own.approved_by.length} of ${own.needed} approvals`,
      own.needs_second_person &&
        h(
          "p",
          {},
          `One approval must come from another ${own.requires_marks ? "marked person" : "operator or key administrator"}.`,
        ),
      h("p", {}, "They find it in their own console, under ", approvals(), "."),
      h("p", {}, `You can leave this page, and come back before ${utc(own.expires_ms)} UTC.`),
    ),
    commandBlock(command, "Or they run"),
    h(
      "div.row",
      {},
      button("Check again", () => go()),
    ),
  ];
}

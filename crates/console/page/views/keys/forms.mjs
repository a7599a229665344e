// The parts that the dialogs about keys share.

import { call } from "../../server.mjs";
import { openDialog } from "../../ui/dialog.mjs";
import { h, replace } from "../../ui/dom.mjs";
import { aliasList } from "../../ui/format.mjs";
import { panel } from "../../ui/panel.mjs";
import { go } from "../../ui/visit.mjs";
import { button, field, input, notes, notice, prose } from "../../ui/widgets.mjs";

/** @import { Key } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

export const SYMMETRIC = "SYMMETRIC_DEFAULT";
const CHECK_DELAY_MS = 300;

/** @param {Key} key */
export function nameOf(key) {
  return aliasList(key.aliases) || key.id;
}

/**
 * Whether the nodes accept new tags, aliases and descriptions for the key.
 * @param {Key} key
 */
export function isEditable(key) {
  return !["PendingDeletion", "PendingReplicaDeletion"].includes(key.state);
}

/**
 * Whether the nodes accept grants and a rotation period. They do so before the key journal has saved a new key.
 * @param {Key} key
 */
export function isActive(key) {
  return ["Enabled", "Creating", "Updating", "Unavailable"].includes(key.state);
}

/**
 * A button in a row of a table. Its accessible name tells the rows apart.
 * @param {string} label
 * @param {string} subject
 * @param {() => unknown} act
 */
export function rowButton(label, subject, act) {
  const element = button(label, act);
  element.ariaLabel = `${label} ${subject}`;
  return h("div.row.end", {}, element);
}

/**
 * A field with one NAME=VALUE on each line; see `readPairs`.
 * @param {string} name
 * @param {import("../../ui/dom.mjs").Attributes} attributes
 */
export function pairsInput(name, attributes = {}) {
  const placeholder = "NAME=VALUE, one on each line";
  return /** @type {HTMLTextAreaElement} */ (
    h("textarea", { name, rows: 2, spellcheck: "false", placeholder, ...attributes })
  );
}

/**
 * Drops the spaces around the first "=", which the page itself shows in tags.
 * @param {string} text
 */
export function readPairs(text = "") {
  const lines = text.split("\n").map((line) => line.trim().replace(/\s*=\s*/, "="));
  return lines.filter(Boolean);
}

/**
 * The field `days` for the period of automatic rotation.
 * @param {number | null} days
 */
export function rotationInput(days) {
  return input("days", { type: "number", min: 90, max: 2560, placeholder: "Never", value: days ?? undefined });
}

/**
 * The folded field `policy`, which the server checks while the person types.
 * @param {Visit} visit
 * @param {string} withoutPolicy what an empty field means
 */
export function policyField(visit, withoutPolicy) {
  const area = /** @type {HTMLTextAreaElement} */ (h("textarea", { name: "policy", rows: 8, spellcheck: "false" }));
  const checks = h("div");
  const check = () =>
    panel(visit, async (options) => {
      const { error, warnings } = await call("policies/check", { target: { key: "" }, text: area.value }, options);
      if (error) return notice("bad", "The policy is invalid", error);
      return warnings.map((warning) => notice("warn", "Warning", prose(warning)));
    });
  let timer = 0;
  area.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => replace(checks, area.value.trim() && check()), CHECK_DELAY_MS);
  };
  return h(
    "details",
    {},
    h("summary", {}, "Key policy"),
    h("div.stack", {}, notes(withoutPolicy), field("Policy document", area), checks),
  );
}

/**
 * Shows the view at `target`, and over it the warnings of a successful action, for which a toast is too short.
 * @param {string} title
 * @param {string[]} warnings
 * @param {string} [target] by default the present view
 * @returns {string} the text for the toast
 */
export function goWithWarnings(title, warnings, target) {
  const body = warnings.map((warning) => notice("warn", "Warning", prose(warning)));
  // A new view closes any dialog, so this one must open afterwards.
  if (warnings.length > 0) addEventListener("hashchange", () => openDialog({ title, body }), { once: true });
  go(target);
  return `${title}.`;
}

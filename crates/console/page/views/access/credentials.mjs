// Whether principals can sign in, and the state of certificates. The colours are those of the calendar's rows.

import { h } from "../../ui/dom.mjs";
import { count, day } from "../../ui/format.mjs";
import { badge, card, inBatches, link, notes, notice } from "../../ui/widgets.mjs";
import { dueList, timeFromNow, toneOfRow } from "../calendar/rows.mjs";

/** @import { Certificate, Principal, SignIn } from "../../calls.d.ts" */

const DUE_BATCH = 5;

/** @param {Principal} principal */
export function principalCell({ name, is_marked }) {
  return h("div.row", {}, link(name, "access/principal", { name }), is_marked && badge("person", "info"));
}

/** @param {SignIn | null} signIn */
export function signInCell(signIn) {
  if (!signIn) return h("span.muted", {}, "unknown");
  const { state, until_ms, due } = signIn;
  const replaced = describeReplaced(signIn);
  const others = due.length > 0 && `${count(due.length, "credential")} due`;
  switch (state) {
    case "locked-out":
      return [badge("locked out", "bad"), notes(until_ms !== null && `since ${day(until_ms)}`, replaced)];
    case "unseen":
      return badge("no certificate seen");
    case "access-key":
      return [badge("only an access key", others || replaced ? "warn" : "good"), notes(others, replaced)];
    case "certificate":
      if (until_ms && due.some((row) => row.serial && row.end_ms === until_ms))
        return [badge(`expires ${timeFromNow(until_ms)}`, "warn"), notes(`on ${day(until_ms)}`)];
      return [badge("can sign in", others ? "warn" : "good"), notes(others || `until ${day(until_ms ?? 0)}`)];
  }
}

/** @param {SignIn} signIn */
function describeReplaced({ replaced_until_ms }) {
  return replaced_until_ms !== null && `A replaced certificate still works until ${day(replaced_until_ms)}.`;
}

/**
 * Higher for those that a shortened list must show first.
 * @param {SignIn | null} signIn
 */
export function urgency(signIn) {
  return signIn?.state === "locked-out" ? 2 : Number(Boolean(signIn?.due.length));
}

/**
 * What a principal's page says first, if anything needs attention.
 * @param {Principal} principal
 */
export function signInWarnings({ name, sign_in }) {
  if (!sign_in) return null;
  const { state, until_ms, due } = sign_in;
  const cause = until_ms
    ? `Its last certificate ended ${timeFromNow(until_ms)}, on ${day(until_ms)}.`
    : "It has no valid certificate.";
  const replaced = describeReplaced(sign_in);
  return [
    state === "locked-out" && notice("bad", `${name} is locked out`, cause),
    replaced && notice("warn", replaced, "Revoke it too, if it may have leaked."),
    due.length > 0 && card("Due in the calendar", inBatches(due, DUE_BATCH, dueList)),
  ];
}

/** @param {Certificate} certificate */
export function certificateState(certificate) {
  const { has_no_rights, row } = certificate;
  const lacksPrincipal = row?.kind === "client-without-principal";
  const label = has_no_rights ? "no rights" : lacksPrincipal && "no principal";
  return h("div.row", {}, stateBadge(certificate), label && badge(label, "info"));
}

/**
 * Nothing depends on a certificate without a row, so its end is no alarm.
 * @param {Certificate} certificate
 */
function stateBadge({ state, is_replaced, row, not_after_ms }) {
  if (!row) return badge(is_replaced ? "replaced" : state, "plain");
  const isEnding = state === "valid" && row.is_due;
  return badge(isEnding ? `expires ${timeFromNow(not_after_ms)}` : state, toneOfRow(row));
}

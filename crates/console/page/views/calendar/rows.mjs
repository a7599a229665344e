// The rows of the calendar, for its own page and for the pages of their subjects.

import { h } from "../../ui/dom.mjs";
import { count, DAY_MS, duration, utc } from "../../ui/format.mjs";
import { badge, copyableProse, link } from "../../ui/widgets.mjs";

/** @import { CalendarRow } from "../../calls.d.ts" */

const ACTORS = new Map([
  ["nobody", "Nobody; it renews itself"],
  ["owner", "Its owner"],
  ["two-people", "An operator and a second person"],
  ["share-holders", "The share holders"],
  ["offline-ca", "The offline CA"],
  ["ceremony", "The offline CA and the share holders"],
]);
const KINDS_OF_PRINCIPALS = ["person", "client", "client-renewal"];
// The longest notice of a credential is 90 days, and is best counted in days.
const DAYS_SHOWN_MAX = 90;
const MONTH_MS = 30.44 * DAY_MS;

/**
 * Such as "in 19 days" or "10 months ago".
 * @param {number} ms
 */
export function timeFromNow(ms) {
  const gapMs = Math.abs(ms - Date.now());
  const months = Math.round(gapMs / MONTH_MS);
  const long = months < 24 ? count(months, "month") : count(Math.round(months / 12), "year");
  const text = gapMs > DAYS_SHOWN_MAX * DAY_MS ? long : duration(gapMs);
  return ms < Date.now() ? `${text} ago` : `in ${text}`;
}

/**
 * @param {CalendarRow} row
 * @returns {import("../../ui/widgets.mjs").Tone}
 */
export function toneOfRow({ has_ended, is_due }) {
  if (has_ended) return "bad";
  return is_due ? "warn" : "good";
}

/** @param {CalendarRow} row */
export function actorOf({ needs, is_due, kind }) {
  if (needs === "nobody" && is_due) return "Its owner, because the renewal is overdue";
  if (needs === "owner" && kind === "account-people") return "The account's people";
  return ACTORS.get(needs) ?? needs;
}

/** @param {CalendarRow} row */
export function rowTitle({ title }) {
  return title.charAt(0).toUpperCase() + title.slice(1);
}

/** @param {CalendarRow} row */
export function nextStep(row) {
  return h("p.next-step", {}, "Next: ", copyableProse(row.next_step));
}

/** @param {CalendarRow[]} rows */
export function dueList(rows) {
  const items = rows.map((row) =>
    h(
      "li",
      {},
      badge(row.has_ended ? "ended" : "due", toneOfRow(row)),
      h(
        "div",
        {},
        h("p", {}, h("strong", {}, linkToSubject(row)), " ", describeEnd(row)),
        h("p.note", {}, `Who can act: ${actorOf(row)}`),
        nextStep(row),
      ),
    ),
  );
  return h("ul.findings", {}, items);
}

/** @param {CalendarRow} row */
function linkToSubject(row) {
  const isOfPrincipal = KINDS_OF_PRINCIPALS.includes(row.kind);
  return isOfPrincipal ? link(rowTitle(row), "access/principal", { name: row.subject }) : rowTitle(row);
}

/** @param {CalendarRow} row */
function describeEnd({ end_ms, has_ended }) {
  if (end_ms === null) return "has ended.";
  return `${has_ended ? "ended" : "ends"} ${timeFromNow(end_ms)}, at ${utc(end_ms)} UTC.`;
}

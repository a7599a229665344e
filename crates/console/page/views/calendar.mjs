// Everything that ends. The page only displays the rows that `conclave doctor` has too.

import { call } from "../server.mjs";
import { h, replace } from "../ui/dom.mjs";
import { day, number, utc } from "../ui/format.mjs";
import { panel } from "../ui/panel.mjs";
import { go } from "../ui/visit.mjs";
import { button, card, field, heading, inBatches, input, notes, table } from "../ui/widgets.mjs";
import { actorOf, dueList, nextStep, rowTitle, timeFromNow } from "./calendar/rows.mjs";

/** @import { CalendarRow } from "../calls.d.ts" */

const DUE_BATCH = 10;
const LATER_BATCH = 50;

/** @param {import("../ui/visit.mjs").Visit} visit */
export function calendarView(visit) {
  const content = panel(visit, async (options) => {
    const { calendar, read_ms } = await call("calendar", {}, options);
    const cards = h("div.stack", {}, rowCards(calendar.rows, "Nothing is due."));
    const search = input("search", { type: "search", placeholder: "A name, a serial or a kind" });
    search.oninput = () => {
      const text = search.value.trim().toLowerCase();
      const matches = (/** @type {CalendarRow} */ { title, subject, serial, kind }) =>
        [title, subject, serial, kind].some((it) => it?.toLowerCase().includes(text));
      replace(cards, rowCards(calendar.rows.filter(matches), text ? "No matching row is due." : "Nothing is due."));
    };
    return [
      h("div.filters", {}, field("Filter", search)),
      cards,
      h(
        "div",
        {},
        notes(
          ...calendar.left_out.map((gap) => `Not listed: ${gap}.`),
          visit.domain && `The commands name no profile. To choose this domain, add \`--profile ${visit.domain}\`.`,
          `Read at ${utc(read_ms)} UTC. On the command line: \`conclave doctor --output json\``,
        ),
      ),
    ];
  });
  return [
    heading(
      "Calendar",
      "What ends when, who can act, and how.",
      button("Read again", () => go()),
    ),
    content,
  ];
}

/**
 * @param {CalendarRow[]} rows the earliest end first
 * @param {string} whenNothingIsDue
 */
function rowCards(rows, whenNothingIsDue) {
  // A recent end is more likely to be an outage than one that nobody has missed for months.
  const ended = rows.filter((row) => row.has_ended).reverse();
  const due = rows.filter((row) => row.is_due && !row.has_ended);
  const later = rows.filter((row) => !row.is_due);
  const total = (/** @type {CalendarRow[]} */ listed) => h("span.muted", {}, number(listed.length));
  return [
    ended.length + due.length === 0 && card("Due", h("p.empty", {}, whenNothingIsDue)),
    ended.length > 0 && card("Ended", inBatches(ended, DUE_BATCH, dueList), total(ended)),
    due.length > 0 && card("Due", inBatches(due, DUE_BATCH, dueList), total(due)),
    later.length > 0 && card("Later", inBatches(later, LATER_BATCH, laterTable), total(later)),
  ];
}

/** @param {CalendarRow[]} rows */
function laterTable(rows) {
  return table(
    rows,
    {
      "What ends": (row) => h("details", {}, h("summary", {}, rowTitle(row)), nextStep(row)),
      "Ends (UTC)": ({ end_ms }) =>
        end_ms && [h("time", {}, day(end_ms)), " ", h("time.muted", {}, timeFromNow(end_ms))],
      "Due from": (row) => h("time", {}, day(row.due_ms)),
      "Who can act": actorOf,
    },
    "",
  );
}

// The findings of `conclave doctor`.

import { watchHealth } from "../../health.mjs";
import { call } from "../../server.mjs";
import { h, update } from "../../ui/dom.mjs";
import { utc } from "../../ui/format.mjs";
import { loadButton, panel } from "../../ui/panel.mjs";
import { badge, card, inBatches, link, notes, prose } from "../../ui/widgets.mjs";

/** @import { CalendarReading, Correction, Problem } from "../../calls.d.ts" */

const SERVES = "The cluster serves. Only the first account sees the checks of the nodes.";
const PROBLEMS_BATCH = 10;

/**
 * The status keeps most findings current. The others come from one reading of the calendar, whose calls are audited.
 * @param {import("../../ui/visit.mjs").Visit} visit
 * @param {(reading: CalendarReading) => void} onReading
 */
export function findingsCard(visit, onReading) {
  const [live, choices, policies] = [h("div"), h("div"), h("div")];
  const foldedChoices = h("details", { hidden: true }, h("summary.note", {}, "The choices of this site"), choices);
  /** @type {CalendarReading | undefined} */
  let reading;
  /** @type {import("../../health.mjs").Observation | undefined} */
  let seen;
  const showLive = () => {
    if (!seen) return;
    if (seen instanceof Error) return update(live, h("p.empty", {}, "Nothing is checked without a status."));
    const problems = correct(seen.problems, reading?.corrections ?? []);
    const whenEmpty = seen.is_further_account ? SERVES : "All checks of the nodes pass.";
    update(live, (problems.length > 0 || !reading?.problems.length) && problemList(problems, whenEmpty));
    update(choices, notes(...seen.choices.map(describeChoice)));
    foldedChoices.hidden = seen.choices.length === 0;
  };
  watchHealth(visit.domain, visit.signal, (latest) => {
    seen = latest;
    showLive();
  });
  const ofRecords = panel(visit, async (options) => {
    // The banner already explains an outage.
    const result = await call("calendar", {}, options).catch((/** @type {Error} */ error) => error);
    if (result instanceof Error) return notes(`Not checked: the calendar. ${result.message}`);
    reading = result;
    showLive();
    onReading(result);
    return describeReading(result);
  });
  const review = loadButton(visit, "Check the policies too", policies, async (options) => {
    const found = await call("policies/review", {}, options);
    return [
      problemList(found.problems, "No defect in the policies that were read."),
      notes(
        ...found.choices.map(describeChoice),
        found.gap && `Not checked: ${found.gap}`,
        "On the command line: `conclave policy check --stored`",
      ),
    ];
  });
  return card("Findings", [h("div", {}, live, ofRecords, foldedChoices), policies], review);
}

/** @param {string} choice */
function describeChoice(choice) {
  return `Choice: ${choice}.`;
}

/** @param {CalendarReading} reading */
function describeReading({ problems, calendar, read_ms }) {
  return [
    problems.length > 0 && inBatches(problems, PROBLEMS_BATCH, (shown) => problemList(shown, "")),
    h(
      "div",
      {},
      h("p.note", {}, link("The calendar", "calendar"), ` was read at ${utc(read_ms)} UTC.`),
      notes(calendar.left_out.length > 0 && `Not checked: ${calendar.left_out.join("; ")}.`),
    ),
  ];
}

/**
 * A correction lasts only as long as the problem that it corrects.
 * @param {Problem[]} problems
 * @param {Correction[]} corrections
 */
function correct(problems, corrections) {
  const keyOf = (/** @type {Problem | Correction} */ { code, subject }) => `${code} ${subject}`;
  return [...Map.groupBy(problems, keyOf)].flatMap(
    ([key, group]) => corrections.find((it) => keyOf(it) === key)?.problems ?? group,
  );
}

/**
 * Failures come first, and problems with the same code and next step share a row.
 * @param {Problem[]} problems
 * @param {string} whenEmpty
 */
export function problemList(problems, whenEmpty) {
  if (problems.length === 0) return h("p.empty", {}, whenEmpty);
  const sorted = problems.toSorted((a, b) => a.severity.localeCompare(b.severity));
  const groups = Map.groupBy(sorted, (problem) => `${problem.code} ${problem.next_step}`);
  const rows = [...groups.values()].map((group) =>
    h(
      "li",
      {},
      badge(group[0].severity),
      h(
        "div",
        {},
        group.map((problem) => h("p", {}, prose(problem.message))),
        notes(`Next: ${group[0].next_step}`, `See \`${group[0].runbook}\``),
      ),
    ),
  );
  return h("ul.findings", {}, rows);
}

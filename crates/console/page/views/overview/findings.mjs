// The findings of `conclave doctor`.

import { h } from "../../ui/dom.mjs";
import { badge, notes, prose } from "../../ui/widgets.mjs";

/** @import { Problem } from "../../calls.d.ts" */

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

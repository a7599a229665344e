// The state of the backups, and their history. The status has the times, and only the audit log has the details.

import { watchHealth } from "../../health.mjs";
import { call } from "../../server.mjs";
import { barChart } from "../../ui/chart.mjs";
import { h, update } from "../../ui/dom.mjs";
import { duration, utc } from "../../ui/format.mjs";
import { panel } from "../../ui/panel.mjs";
import { badge, card, facts, foldedTable, link, mono, notes } from "../../ui/widgets.mjs";
import { problemList } from "../overview/findings.mjs";

/** @import { Entry, Health } from "../../calls.d.ts" */

const HOW_TO_BACK_UP = "Make one with `conclave backup create --to DIR`.";

/** @param {import("../../ui/visit.mjs").Visit} visit */
export function backupCard(visit) {
  const state = h("div.stack");
  watchHealth(visit.domain, visit.signal, (seen) => update(state, seen instanceof Error ? null : describeState(seen)));
  return card("Backups", [state, panel(visit, history)]);
}

/** @param {Health} health */
function describeState({ backup_ms, restorable_until_ms, journal, problems }) {
  const time = (/** @type {number} */ ms) => (ms ? `${utc(ms)} UTC` : "None");
  const own = problems.filter(({ code }) => /^(backup|journal)-/.test(code));
  return [
    facts({
      "Newest backup": time(backup_ms),
      "Saved until": time(restorable_until_ms),
      "Key journal": journal?.mode,
      Repository: mono(journal?.repository ?? null),
    }),
    own.length > 0 && problemList(own, ""),
  ];
}

/** @param {import("../../server.mjs").CallOptions} options */
async function history(options) {
  const { entries, verified_ms } = await call("backups", {}, options);
  const logged = entries?.filter((entry) => entry.outcome === "success").map((entry) => entry.time_ms);
  const times = (logged ?? verified_ms).toReversed();
  const bars = times.map((ms, index) => ({
    label: utc(ms).slice(5, 16),
    parts: { verified: (times[index + 1] ?? Date.now()) - ms },
  }));
  return [
    bars.length > 0 && barChart("How long each backup was the newest", bars, duration),
    entries ? entryTable(entries) : timeTable(verified_ms),
  ];
}

/** @param {number[]} times */
function timeTable(times) {
  return [
    foldedTable(
      times,
      { "Time (UTC)": (ms) => h("time", {}, utc(ms)), Result: () => badge("verified") },
      `The cluster has no verified backup. ${HOW_TO_BACK_UP}`,
    ),
    notes("Auditors also see older and failed backups here. `conclave backup list LOCATION` has the ids."),
  ];
}

/** @param {Entry[]} entries */
function entryTable(entries) {
  const parameter = (/** @type {Entry} */ entry, /** @type {string} */ name) =>
    entry.parameters.find((pair) => pair.name === name)?.value ?? "";
  return foldedTable(
    entries,
    {
      "Time (UTC)": (entry) => link(h("time", {}, utc(entry.time_ms)), "audit/entry", { index: String(entry.index) }),
      Result: (entry) => badge(entry.outcome === "success" ? "verified" : "failed"),
      Backup: (entry) => mono(parameter(entry, "backup")),
      "Location or reason": (entry) => h("div.wrap", {}, entry.reason || mono(parameter(entry, "location"))),
      By: (entry) => entry.principal,
    },
    `The audit log has no backup. ${HOW_TO_BACK_UP}`,
  );
}

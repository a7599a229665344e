// The report of a drill.

import { call } from "../../server.mjs";
import { barChart } from "../../ui/chart.mjs";
import { h, replace } from "../../ui/dom.mjs";
import { count, duration, latency, number, utc } from "../../ui/format.mjs";
import { panel } from "../../ui/panel.mjs";
import {
  badge,
  card,
  chips,
  facts,
  field,
  heading,
  input,
  link,
  mono,
  notes,
  notice,
  prose,
  table,
  toneOf,
} from "../../ui/widgets.mjs";

/** @import { Check, Drill, DrillReport } from "../../calls.d.ts" */
/** @import { Child } from "../../ui/dom.mjs" */

const SAMPLE_MS = 100;
const SAMPLES_MAX = 150;

/** @type {Record<string, (drill: Drill) => Child>} */
export const DRILL_COLUMNS = {
  "Time (UTC)": (drill) => h("time", {}, utc(Date.parse(drill.time))),
  Kind: (drill) => drill.kind,
  Verdict: (drill) => badge(drill.verdict),
  "Recovery time": (drill) => duration(drill.rto_ms),
  Loss: (drill) => (drill.lost_writes === null ? duration(drill.backup_age_ms) : count(drill.lost_writes, "write")),
  "Run by": (drill) => drill.principal,
};

/** @param {import("../../ui/visit.mjs").Visit} visit */
export function reportView(visit) {
  const id = visit.query.get("id") ?? "";
  const content = h("div");
  /** @type {(file?: File) => void} */
  const show = (file) =>
    replace(
      content,
      panel(visit, async (options) => {
        const { drill, report, problem } = await call("drills/report", { id, text: await file?.text() }, options);
        if (report) return [recordCard(drill), reportCards(report)];
        const cause = notice("warn", "The report cannot be shown", problem);
        return [recordCard(drill), card("Report", [cause, drill.report_sha256 && fileField(drill, show)])];
      }),
    );
  show();
  return [heading(`Drill ${id}`, link("All drills", "drills")), content];
}

/** @param {Drill} drill */
function recordCard(drill) {
  const values = Object.fromEntries(Object.entries(DRILL_COLUMNS).map(([name, cell]) => [name, cell(drill)]));
  return card("Recorded in the cluster", facts({ ...values, "Report's SHA-256": mono(drill.report_sha256) }));
}

/**
 * @param {Drill} drill
 * @param {(file: File) => void} onChoice
 */
function fileField(drill, onChoice) {
  const chooser = input("report", { type: "file", accept: ".json" });
  chooser.onchange = () => chooser.files?.[0] && onChoice(chooser.files[0]);
  return [
    notes(`The machine that ran the drill has the file \`drill-DATE-${drill.kind}-${drill.id}.json\`.`),
    field("Open the report from a file", chooser),
  ];
}

/** @param {DrillReport} report */
function reportCards(report) {
  const phases = table(
    report.latency,
    {
      Phase: (it) => it.phase,
      Calls: (it) => number(it.calls),
      Failed: (it) => number(it.failed),
      Median: (it) => latency(it.p50_ms),
      "99th percentile": (it) => latency(it.p99_ms),
      Slowest: (it) => latency(it.max_ms),
    },
    "",
  );
  const spans = table(
    report.spans,
    { Span: (it) => it.label, After: (it) => duration(it.from_ms), Duration: (it) => duration(it.to_ms - it.from_ms) },
    "",
  );
  return [
    card("Report", reportSummary(report), badge("matches the recorded digest", "good")),
    report.latency.length > 0 && card("Calls of the canary", phases),
    report.spans.length > 0 && card("Outages and steps", spans),
    card("Preflight", checkTable(report.checks)),
  ];
}

/** @param {DrillReport} report */
export function reportSummary(report) {
  const timeline = table(
    report.events,
    { After: (event) => h("time", {}, duration(event.at_ms)), Event: (event) => prose(event.text) },
    "No events.",
  );
  return [
    notice(
      toneOf(report.verdict),
      `Verdict: ${report.verdict}`,
      report.findings.map((finding) => h("p", {}, prose(finding))),
    ),
    report.slowest_calls_ms.length > 0 && latencyChart(report.slowest_calls_ms),
    h(
      "div.columns",
      {},
      timeline,
      facts({
        Faults: chips(report.targets.map((target) => `${target.fault} ${target.name}`)),
        Backup: mono(report.backup),
        "Recovery time": duration(report.rto_ms),
        "Recovery target": duration(report.rto_target_ms),
        "Lost writes": report.lost_writes?.toString(),
        Report: mono(report.html_file ?? null),
      }),
    ),
  ];
}

/** @param {Check[]} checks */
export function checkTable(checks) {
  return table(
    checks,
    {
      Check: (check) => check.name,
      Result: (check) => badge(check.passed ? "passed" : "failed"),
      Detail: (check) => prose(check.detail),
    },
    "No checks.",
  );
}

/** @param {[number, number][]} samples the start of an interval, and its slowest call */
function latencyChart(samples) {
  const endMs = samples[samples.length - 1][0] + SAMPLE_MS;
  const stepMs = Math.ceil(endMs / SAMPLE_MS / SAMPLES_MAX) * SAMPLE_MS;
  const groups = Map.groupBy(samples, ([atMs]) => Math.floor(atMs / stepMs));
  const bars = Array.from({ length: Math.ceil(endMs / stepMs) }, (_, index) => {
    const latencies = groups.get(index)?.map(([, ms]) => ms);
    /** @type {Record<string, number>} */
    const parts = latencies ? { "slowest call": Math.max(...latencies) } : {};
    return { label: duration(index * stepMs), parts };
  });
  return barChart("Latency during the drill", bars, duration, { tones: { "slowest call": "info" } });
}

// The traffic of the last minutes, and recent events. Both come with the status, so they cost no call of their own.

import { watchHealth } from "../../health.mjs";
import { barChart } from "../../ui/chart.mjs";
import { h, update } from "../../ui/dom.mjs";
import { duration, latency, number, utc } from "../../ui/format.mjs";
import { badge, card, notes, table } from "../../ui/widgets.mjs";

/** @import { Activity, Figures, Traffic } from "../../calls.d.ts" */
/** @import { Tone } from "../../ui/widgets.mjs" */

/** @type {Record<string, Tone>} */
const EVENT_TONES = { lost: "bad", sealed: "warn", elected: "info", opened: "good", returned: "good", backup: "good" };

/** @type {Record<string, (figures: Figures) => string>} */
export const FIGURES = {
  Requests: (it) => number(it.requests),
  Refused: (it) => number(it.refused),
  Throttled: (it) => number(it.throttled),
  Failed: (it) => number(it.failed),
  "Median latency": (it) => latency(it.p50_ms),
  "99th percentile": (it) => latency(it.p99_ms),
};

/** @param {import("../../ui/visit.mjs").Visit} visit */
export function activityCards({ domain, signal }) {
  const charts = h("div.stack");
  const rows = h("div");
  const events = h("div.stack");
  const details = h("details", {}, h("summary.note", {}, "The figures as a table"), rows);
  const reasons = h("div");
  const incomplete = h("details", {}, h("summary.note", {}, "These figures are incomplete"), reasons);
  const trafficCard = card("Traffic", [charts, h("div", {}, incomplete, details)]);
  const element = h("div.stack", { hidden: true }, trafficCard, card("Recent events", events));
  watchHealth(domain, signal, (seen) => {
    const activity = seen instanceof Error ? null : seen.activity;
    element.hidden = !activity;
    if (!activity) return;
    const { traffic, gaps } = activity;
    details.hidden = !traffic;
    incomplete.hidden = !traffic || gaps.length === 0;
    update(charts, traffic ? trafficCharts(traffic) : h("p.empty", {}, gaps.join(" ")));
    update(reasons, notes(...gaps));
    update(rows, traffic && trafficTable(traffic));
    update(events, eventList(activity));
  });
  return element;
}

/** @param {Activity} activity */
export function eventList({ events, events_since_ms }) {
  const items = events.map(({ time_ms, kind, text }) =>
    h("li", {}, h("time.muted", {}, utc(time_ms)), badge(kind, EVENT_TONES[kind]), h("span", {}, text)),
  );
  const period = events_since_ms ? ` Events before ${utc(events_since_ms)} may be missing.` : "";
  return [
    items.length > 0 ? h("ol.events", { tabindex: 0, "aria-label": "Events" }, items) : h("p.empty", {}, "No events."),
    notes(`Newest first, in UTC.${period}`),
  ];
}

/** @param {Traffic} traffic */
function trafficCharts({ periods, total, period_ms }) {
  /** @param {(figures: Figures) => Record<string, number>} read */
  const bars = (read) =>
    periods.map((period, index) => ({
      label: clock(period.start_ms),
      // A chart gives even the smallest part some height.
      parts: Object.fromEntries(Object.entries(read(period)).filter(([, value]) => value > 0)),
      isIncomplete: index === periods.length - 1,
    }));
  const requests = bars((it) => ({ "all requests": it.requests }));
  const errors = bars(({ failed, throttled, refused }) => ({ failed, throttled, refused }));
  const latencies = bars((it) => ({ "99th percentile": it.p99_ms ?? 0, median: it.p50_ms ?? 0 }));
  const typical = `Median ${latency(total.p50_ms)}, 99% within ${latency(total.p99_ms)}`;
  return [
    h(
      "div.charts",
      {},
      barChart("Requests", requests, number, {
        summary: number(total.requests),
        tones: { "all requests": "info" },
        labelsMax: 3,
      }),
      barChart("Errors", errors, number, {
        summary: number(total.failed + total.throttled + total.refused),
        tones: { failed: "bad", throttled: "plain", refused: "warn" },
        labelsMax: 3,
      }),
      barChart("Latency", latencies, latency, {
        summary: total.p50_ms === null ? "Not measured" : typical,
        tones: { median: "info", "99th percentile": "plain" },
        isStacked: false,
        labelsMax: 3,
      }),
    ),
    notes(
      `All accounts in the last ${duration(periods.length * period_ms)}, in bars of ${duration(period_ms)}; ` +
        "the shaded bar is still running. " +
        "A refused request is the caller's fault, and a failed one the cluster's. " +
        "The latency is an estimate, and leaves out the way to the client.",
    ),
  ];
}

/** @param {Traffic} traffic */
function trafficTable({ periods }) {
  return table(
    periods.toReversed(),
    { "From (UTC)": (period) => h("time", {}, clock(period.start_ms)), ...FIGURES },
    "No period has begun.",
  );
}

/** @param {number} ms */
function clock(ms) {
  return utc(ms).slice(11);
}

// Starts and follows a drill, and shows the history of drills and backups.

import { isFurtherAccount, nextPoll } from "../health.mjs";
import { call } from "../server.mjs";
import { liveCommand, openAction } from "../ui/action.mjs";
import { barChart } from "../ui/chart.mjs";
import { h, replace } from "../ui/dom.mjs";
import { duration } from "../ui/format.mjs";
import { errorNotice, panel } from "../ui/panel.mjs";
import {
  button,
  card,
  commandOnly,
  field,
  form,
  heading,
  input,
  link,
  notes,
  notice,
  otherTasks,
  prose,
  select,
  table,
} from "../ui/widgets.mjs";
import { backupCard } from "./drills/backups.mjs";
import { checkTable, DRILL_COLUMNS, reportSummary } from "./drills/report.mjs";
import { domainMap } from "./map.mjs";

/** @import { DrillProgress } from "../calls.d.ts" */
/** @import { CallOptions } from "../server.mjs" */
/** @import { Visit } from "../ui/visit.mjs" */

const OTHER_TASKS = {
  "Make a backup": "conclave backup create --to LOCATION",
  "Verify the stored backups": "conclave backup verify LOCATION",
  "Turn on the key journal": "conclave backup journal set follow",
  "Restore a backup, with operator shares": "conclave backup restore --help",
  "Drill through a load balancer": "conclave drill leader --balancer URL",
};

/** @param {Visit} visit */
export function drillsView(visit) {
  const content = h("div.stack", { "aria-busy": "true" });
  void isFurtherAccount(visit).then((isFurther) => {
    replace(content, isFurther ? notes("Only the first account runs drills and backups.") : drillCards(visit));
    content.ariaBusy = null;
  });
  return [
    heading("Drills and backups", "Rehearse the loss of nodes on the live cluster, and see what clients notice."),
    content,
  ];
}

/** @param {Visit} visit */
function drillCards(visit) {
  const [current, history] = [h("div"), h("div")];
  const showHistory = () => replace(history, panel(visit, drillHistory));
  showHistory();
  follow(visit, current, showHistory).catch((error) => replace(current, errorNotice(error)));
  return [
    domainMap(visit, visit.domain),
    current,
    card("Start a drill", [
      visit.session.is_team
        ? commandOnly("A drill needs an operator's certificate, which a team console lacks.", "conclave drill leader")
        : panel(visit, (options) => drillForm(visit, options)),
      commandOnly(
        "A restore drill needs operator shares, which never pass through a browser.",
        "conclave drill restore --from LOCATION",
      ),
    ]),
    card("Past drills", history),
    backupCard(visit),
    otherTasks(OTHER_TASKS),
  ];
}

/**
 * @param {Visit} visit
 * @param {CallOptions} options
 */
async function drillForm(visit, options) {
  const { nodes } = await call("health", {}, options);
  const faults = new Set([
    "leader",
    ...nodes.map((node) => `node ${node.name}`),
    ...nodes.filter((node) => node.zone).map((node) => `zone ${node.region}/${node.zone}`),
    ...nodes.map((node) => `region ${node.region}`),
  ]);
  const result = h("div");
  const element = form(
    "filters",
    ({ fault, seconds }) =>
      replace(
        result,
        panel(visit, (inner) => preflight(visit, fault, Number(seconds), inner)),
      ),
    field("Take away", select("fault", [...faults])),
    field("For seconds", input("seconds", { type: "number", min: 3, max: 60, value: 10, required: true })),
    h("button.primary", {}, "Run the preflight"),
  );
  element.oninput = () => replace(result);
  return [element, result];
}

/**
 * @param {Visit} visit
 * @param {string} fault
 * @param {number} seconds
 * @param {CallOptions} options
 */
async function preflight(visit, fault, seconds, options) {
  const [kind, ...words] = fault.split(" ");
  const plan = { kind, target: words.join(" "), seconds };
  const checks = await call("drills/check", plan, options);
  const start = () =>
    openAction(visit, {
      name: "drills/start",
      title: "Start the drill",
      label: "Start",
      phrase: `drill ${plan.target || kind}`,
      body: h(
        "p",
        {},
        `The ${fault} leaves the live cluster for ${seconds} s. The fault ends by itself, even if you close this page.`,
      ),
      parameters: () => ({ plan }),
      done: "The drill is starting.",
    });
  return [
    checkTable(checks),
    checks.every((check) => check.passed)
      ? h("div.row.end", {}, button("Start the drill", start, "danger"))
      : notice("warn", "A failed check blocks the drill"),
  ];
}

/**
 * Shows this console's last drill. The poll reads only the console's memory.
 * @param {Visit} visit
 * @param {HTMLElement} target
 * @param {() => void} onEnd
 */
async function follow({ signal }, target, onEnd) {
  let progress = await call("drills/progress", {}, { signal });
  if (progress?.is_running) {
    const problem = h("div");
    const hint = notes(
      "The drill measures for 3 s, and then the fault begins. Watch the map; the report follows here.",
    );
    const abort = () => call("drills/abort").catch((error) => replace(problem, errorNotice(error)));
    const command = liveCommand("drills/abort", "To abort it on the command line");
    void command.show(() => ({}));
    const abortButton = button("Abort the drill", abort, "danger");
    replace(target, card("Running drill", [hint, command.element, problem], abortButton));
    while (progress?.is_running) {
      await nextPoll();
      progress = await call("drills/progress", {}, { signal });
    }
    onEnd();
  }
  replace(target, progress && card("Your last drill", outcome(progress)));
}

/** @param {DrillProgress} progress */
function outcome({ report, error }) {
  return [error && notice("bad", "The drill has ended with an error", prose(error)), report && reportSummary(report)];
}

/** @param {CallOptions} options */
async function drillHistory(options) {
  const drills = await call("drills/list", {}, options);
  const bars = drills.flatMap(({ kind, time, verdict, rto_ms }) =>
    rto_ms === null ? [] : { label: `${kind}, ${time.slice(5, 10)}`, parts: { [verdict]: rto_ms } },
  );
  return [
    bars.length > 0 && barChart("Recovery time", bars, duration),
    table(
      drills.toReversed(),
      {
        ...DRILL_COLUMNS,
        Report: (drill) => drill.report_sha256 && link("Open", "drills/report", { id: drill.id }),
      },
      "No drill has run yet.",
    ),
  ];
}

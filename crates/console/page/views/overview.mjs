// The state of the domain at a glance, the maps, the findings of `conclave doctor`, and the recent activity.

import { watchHealth } from "../health.mjs";
import { h, update } from "../ui/dom.mjs";
import { count, number, utc } from "../ui/format.mjs";
import { heading, link, otherTasks } from "../ui/widgets.mjs";
import { domainMap } from "./map.mjs";
import { activityCards } from "./overview/activity.mjs";
import { findingsCard } from "./overview/findings.mjs";
import { teamCards } from "./overview/team.mjs";

/** @import { Calendar, Health } from "../calls.d.ts" */

const OTHER_TASKS = {
  "Run all checks, and compare them before and after a change": "conclave doctor",
  "Unseal nodes, with operator shares": "conclave operator unseal --all",
  "Prove that you still have your operator share": "conclave operator prove",
  "Add a node, with operator shares": "conclave node add NAME=HOST:PORT",
  "Rotate the root key": "conclave operator rotate-root",
  "Change the regions or the survival goal": "conclave domain set --help",
  "Link another domain, with operator shares": "conclave link add --help",
  "Follow an upgrade": "conclave upgrade status",
};

/** @param {import("../ui/visit.mjs").Visit} visit */
export function overviewView(visit) {
  const [tiles, statusTiles, calendarTile] = [h("div.tiles"), h("div.contents"), h("div.contents")];
  tiles.append(statusTiles, calendarTile);
  const tasks = otherTasks(OTHER_TASKS);
  watchHealth(visit.domain, visit.signal, (seen) => {
    if (!(seen instanceof Error)) tasks.hidden = seen.is_further_account;
    tiles.hidden = seen instanceof Error;
    update(statusTiles, seen instanceof Error ? null : summary(seen));
  });
  const findings = findingsCard(visit, ({ calendar }) => update(calendarTile, summarizeCalendar(calendar)));
  const others = visit.session.domains.filter((domain) => domain !== visit.domain);
  return [
    heading("Overview", null),
    tiles,
    teamCards(visit),
    [visit.domain, ...others].map((domain) => domainMap(visit, domain)),
    findings,
    activityCards(visit),
    tasks,
  ];
}

/** @param {Health} health */
function summary({
  nodes,
  leader,
  no_quorum,
  spare_voters,
  placement,
  restorable_until_ms,
  journal,
  problems,
  is_further_account,
  quotas,
}) {
  const open = nodes.filter((node) => node.state === "open");
  const leading = open.find((node) => node.name === leader && !no_quorum);
  const spare = spare_voters ? `${count(spare_voters, "voter")} may stop` : "No further voter may stop";
  const goal = placement?.goal_met ? "Met while all nodes run" : `Not met: ${placement?.summary}`;
  const nodeTiles = [
    tile("Leader", leading?.name ?? "None", leading ? `In ${leading.region}` : "Requests wait or fail", !leading),
    tile(
      "Open nodes",
      `${open.length} of ${nodes.length}`,
      spare_voters === null ? "" : spare,
      open.length < nodes.length,
    ),
  ];
  if (is_further_account) {
    const quotaTiles = quotas.map((it) =>
      tile(
        `Quota of ${it.quota}`,
        `${number(it.used)} of ${number(it.max)}`,
        it.is_nearly_used ? `${number(Math.max(it.max - it.used, 0))} left` : "",
        it.is_nearly_used,
      ),
    );
    return [...quotaTiles, nodeTiles[1]];
  }
  return [
    ...nodeTiles,
    placement?.survive
      ? tile("Survival goal", placement.survive, goal, !placement.goal_met)
      : tile("Survival goal", "None", "The domain has no goal", false),
    tile(
      "Saved until",
      utc(restorable_until_ms).slice(0, 10) || "None",
      restorable_until_ms ? `${utc(restorable_until_ms).slice(11)} UTC` : "",
      !restorable_until_ms,
    ),
    journal &&
      tile(
        "Key journal",
        journal.mode,
        describeJournal(journal),
        problems.some((problem) => problem.code.startsWith("journal-")),
      ),
  ];
}

/** @param {Calendar} calendar */
function summarizeCalendar({ rows, left_out }) {
  const due = rows.filter((row) => row.is_due);
  const ended = due.filter((row) => row.has_ended).length;
  const scope = left_out.length ? "Some ends are not listed" : `${count(rows.length, "end")} listed`;
  const detail = link(ended ? `${number(ended)} already ended` : scope, "calendar");
  return tile("Calendar", due.length ? `${number(due.length)} due` : "Nothing due", detail, due.length > 0);
}

/** @param {NonNullable<Health["journal"]>} journal */
function describeJournal({ mode, waiting_keys, waiting_changes, awaits_backup }) {
  if (mode === "off") return "A restore loses new keys";
  if (waiting_keys) return `${count(waiting_keys, "key")} not saved yet`;
  if (waiting_changes) return `${count(waiting_changes, "change")} not saved yet`;
  return awaits_backup ? "Waits for a backup" : "All keys are saved";
}

/**
 * @param {string} name
 * @param {string} value
 * @param {import("../ui/dom.mjs").Child} detail
 * @param {boolean} needsAttention
 */
function tile(name, value, detail, needsAttention) {
  return h(
    needsAttention ? "div.card.tile.warn" : "div.card.tile",
    {},
    h("span.muted", {}, name),
    h("strong", {}, value),
    h("small", {}, detail),
  );
}

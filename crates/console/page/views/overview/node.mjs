// The page of one node. Everything but the commands comes from the status, and stays current.

import { watchHealth } from "../../health.mjs";
import { call } from "../../server.mjs";
import { h, replace, update } from "../../ui/dom.mjs";
import { duration, latency, number, utc } from "../../ui/format.mjs";
import { panel } from "../../ui/panel.mjs";
import { badge, card, commandList, facts, heading, link, mono, notes, notice } from "../../ui/widgets.mjs";
import { eventList, FIGURES } from "./activity.mjs";
import { problemList } from "./findings.mjs";

/** @import { Activity, Health, Member } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

const GIB = 2 ** 30;

/** @param {Visit} visit */
export function nodeView(visit) {
  const name = visit.query.get("name") ?? "";
  const content = h("div.stack", { "aria-busy": "true" });
  const commands = h("div", { hidden: true });
  /** @type {string | undefined} */
  let shownApi;
  watchHealth(visit.domain, visit.signal, (seen) => {
    content.ariaBusy = null;
    if (seen instanceof Error) {
      update(content, h("p.empty", {}, "Nothing is known without a status."));
      return;
    }
    const node = seen.nodes.find((it) => it.name === name);
    commands.hidden = !node || seen.is_further_account;
    if (node && !commands.hidden && node.api !== shownApi) {
      shownApi = node.api;
      replace(commands, commandCard(visit, node));
    }
    update(content, node ? nodeCards(node, seen) : notice("warn", "The domain has no node of this name"));
  });
  return [heading(`Node ${name}`, link("All nodes", "overview")), content, commands];
}

/**
 * @param {Member} node
 * @param {Health} health
 */
function nodeCards(node, health) {
  const state = card("State", stateFacts(node, health));
  if (health.is_further_account) return [state, notes("Only the first account sees more of a node.")];
  const problems = health.problems.filter((problem) => problem.subject.split(" ")[0] === node.name);
  const entries = link("Audit entries", "audit", { principal: `node/${node.name}` });
  return [
    card("Findings", problemList(problems, "No check names this node.")),
    h("div.columns", {}, state, card("Log, disk and certificates", storageFacts(node), entries)),
    health.activity && activityCards(node.name, health.activity),
  ];
}

/**
 * @param {Member} node
 * @param {Health} health
 */
function stateFacts(node, health) {
  const isOpen = node.state === "open";
  return facts({
    State: h(
      "span.row",
      {},
      badge(node.state),
      node.drained && badge("drained"),
      isOpen && !node.has_quorum && badge("without quorum", "bad"),
      health.drill_targets.includes(node.name) && badge("in a drill", "info"),
    ),
    Detail: node.detail,
    Role: isOpen && node.name === health.leader ? `${node.role}, and the leader` : node.role,
    Region: node.region,
    Zone: node.zone,
    Seal: node.seal,
    HSM: node.hsm_status,
    Version: node.version,
    "Highest feature level": node.feature_level,
    "API address": mono(node.api),
    "Peer address": mono(node.peer),
  });
}

/** @param {Member} node */
function storageFacts(node) {
  if (node.state === "unreachable") return h("p.empty", {}, "The node does not answer.");
  const gibibytes = (/** @type {number} */ bytes) => number(Number((bytes / GIB).toFixed(1)));
  const space = `${gibibytes(node.disk_free_bytes)} of ${gibibytes(node.disk_size_bytes)} GiB free`;
  const time = (/** @type {number} */ ms) => ms > 0 && `${utc(ms)} UTC`;
  return facts({
    "Raft term": node.term > 0 && number(node.term),
    "Applied index": node.applied_index > 0 && number(node.applied_index),
    "Audit entries": node.audit_size > 0 && number(node.audit_size),
    Lag: duration(node.lag_ms),
    "Round trip": node.round_trip_us !== null && `${latency(node.round_trip_us / 1000)} to the leader`,
    Disk: node.disk_size_bytes > 0 && space,
    "Certificate expires": time(node.certificate_not_after_ms),
    "CA expires": time(node.ca_not_after_ms),
  });
}

/**
 * @param {string} name
 * @param {Activity} activity
 */
function activityCards(name, activity) {
  const { traffic, events } = activity;
  const figures = new Map(Object.entries(traffic?.nodes ?? {})).get(name);
  const spanMs = traffic && traffic.periods.length * traffic.period_ms;
  const sums =
    traffic && figures
      ? [
          facts(Object.fromEntries(Object.entries(FIGURES).map(([label, show]) => [label, show(figures)]))),
          notes(`What this node has answered in the last ${duration(spanMs)}, or since its last start.`),
        ]
      : h("p.empty", {}, "The node reports no traffic.");
  return h(
    "div.columns",
    {},
    card("Traffic", sums),
    card("Recent events", eventList({ ...activity, events: events.filter((event) => event.node === name) })),
  );
}

/**
 * @param {Visit} visit
 * @param {Member} node
 */
function commandCard(visit, { name, api }) {
  const list = panel(visit, async (options) => {
    const commands = await call("nodes/commands", { name, api }, options);
    return commandList({
      "Take it out of service": commands.drain,
      "Put it back into service": commands.undrain,
      "Seal it": commands.seal,
      "Unseal it, with operator shares": "conclave operator unseal --all",
      "Replace it after the loss of its disk, with operator shares": commands.replace,
      "Remove it": commands.remove,
    });
  });
  return card("Only on the command line", list);
}

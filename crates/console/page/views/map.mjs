// The live map of a domain: regions, zones, nodes and links.

import { watchHealth } from "../health.mjs";
import { call } from "../server.mjs";
import { h, replace, update } from "../ui/dom.mjs";
import { duration } from "../ui/format.mjs";
import { address } from "../ui/visit.mjs";
import { badge, notes, prose, toneOf } from "../ui/widgets.mjs";

/** @import { Health, Link, Member } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */

/**
 * @param {Visit} visit
 * @param {string} domain
 */
export function domainMap({ signal, domain: chosen }, domain) {
  // The page of another domain's node needs that domain's profile.
  const base = domain === chosen ? "" : `/?${new URLSearchParams({ domain })}`;
  const [head, regions, links] = [h("header.heading"), h("div.regions", { "aria-busy": "true" }), h("div.stack")];
  /** @type {Link[]} */
  let stored = [];
  /** @type {Health | null} */
  let health = null;
  let hasListed = false;
  const showLinks = () =>
    stored.length > 0 &&
    update(
      links,
      stored.map((link) => linkRow(link, health)),
    );
  // The listing is audited, so it runs once. The leader's findings keep the states current.
  const loadLinks = async () => {
    hasListed = true;
    links.ariaBusy = "true";
    try {
      stored = await call("links", {}, { signal, domain });
      showLinks();
    } catch (error) {
      const isDenied = error instanceof Error && error.name === "AccessDeniedException";
      replace(
        links,
        notes(
          isDenied ? "You lack the right to list the links to other domains." : `The links are not known: ${error}`,
        ),
      );
    }
    links.ariaBusy = null;
  };

  watchHealth(domain, signal, (seen) => {
    health = seen instanceof Error ? null : seen;
    if (health && !health.no_quorum && !health.is_further_account && !hasListed) void loadLinks();
    regions.ariaBusy = null;
    update(head, h("h2", {}, `Domain ${health?.domain ?? domain}`), domainBadges(health));
    update(
      regions,
      seen instanceof Error
        ? h("p.empty", {}, prose(seen.message))
        : groups(seen.nodes, "region").map(([name, nodes]) => regionBox(name, nodes, seen, base)),
    );
    showLinks();
  });
  return h("section.card", {}, head, regions, links);
}

/** @param {Health | null} health */
function domainBadges(health) {
  if (!health) return badge("no status", "bad");
  return h(
    "div.row",
    {},
    health.drill_targets.length > 0 && badge(`drill on ${health.drill_targets.join(", ")}`, "info"),
    health.no_quorum && badge("no quorum", "bad"),
    h("span.note", {}, "Live"),
  );
}

/**
 * @param {Member[]} nodes
 * @param {"region" | "zone"} level
 */
function groups(nodes, level) {
  return [...Map.groupBy(nodes, (node) => node[level] || "unknown")].sort(([a], [b]) => a.localeCompare(b));
}

/**
 * @param {string} name
 * @param {Member[]} nodes
 * @param {Health} health
 * @param {string} base the start of links
 */
function regionBox(name, nodes, health, base) {
  const isLost = nodes.every((node) => node.state === "unreachable");
  const zones = groups(nodes, "zone").map(([zone, members]) =>
    h(
      "div.zone",
      {},
      h("h4", {}, `Zone ${zone}`),
      members.map((node) => nodeBox(node, health, base)),
    ),
  );
  return h(
    isLost ? "div.region.lost" : "div.region",
    { role: "group", "aria-label": `Region ${name}` },
    h(
      "div.heading",
      {},
      h("h3", {}, name),
      h("div.row", {}, name === health.placement?.home && badge("home"), isLost && badge("region lost", "bad")),
    ),
    h("div.zones", {}, zones),
  );
}

/**
 * @param {Member} node
 * @param {Health} health
 * @param {string} base the start of links
 */
function nodeBox(node, health, base) {
  const isOpen = node.state === "open";
  const state = isOpen && node.drained ? "drained" : node.state;
  const isLeader = isOpen && node.name === health.leader;
  const lagMs = isLeader ? 0 : node.lag_ms;
  const lag = lagMs === null ? "lag not known" : `lag ${duration(lagMs)}`;
  return h(
    `div.node.${toneOf(state)}`,
    { role: "group", "aria-label": `Node ${node.name}` },
    h(
      "div.heading",
      {},
      h("strong", {}, h("a", { href: base + address("overview/node", { name: node.name }) }, node.name)),
      isLeader ? h("span.leader", {}, "leader") : h("small", {}, node.role),
    ),
    badge(state),
    !health.is_further_account && h("small", {}, node.seal ? `${node.seal} seal` : "seal not known"),
    h("small", {}, isOpen && !node.has_quorum ? "without quorum" : !health.is_further_account && lag),
  );
}

/**
 * @param {Link} link
 * @param {Health | null} health
 */
function linkRow(link, health) {
  const findings = health?.link_findings.filter((finding) => finding.link === link.name) ?? [];
  let state = link.state;
  if (state === "active") {
    if (!health?.nodes.some((node) => node.name === health.leader && node.state === "open")) state = "unknown";
    else if (findings.length > 0) state = findings.some((finding) => finding.is_broken) ? "broken" : "behind";
  }
  return h(
    `div.link.${toneOf(state)}`,
    { role: "group", "aria-label": `Link to ${link.name}` },
    h("span.wire"),
    h("strong", {}, `Link to ${link.name}`),
    badge(state),
    h("span.note", {}, prose(findings[0]?.detail || link.reason || `Regions: ${link.regions.join(", ")}`)),
  );
}

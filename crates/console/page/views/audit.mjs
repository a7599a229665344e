// Searches of the audit log.

import { call } from "../server.mjs";
import { h } from "../ui/dom.mjs";
import { shortResource, utc } from "../ui/format.mjs";
import { csvButton, pager, panel } from "../ui/panel.mjs";
import { address, go } from "../ui/visit.mjs";
import { badge, field, form, heading, input, link, mono, notes, select, table } from "../ui/widgets.mjs";

/** @import { Entry } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */

const FILTERS = [
  ["principal", "Principal", ""],
  ["action", "Action", "such as Decrypt"],
  ["resource", "Key or resource", "alias, id or ARN"],
  ["request_id", "Request id", ""],
  ["since", "Since", "7d or 2026-03-01"],
  ["until", "Until", "2h or 2026-03-01T12:00:00Z"],
];

/** @param {Visit} visit */
export function auditView(visit) {
  const chosen = Object.fromEntries(visit.query);
  const filters = form(
    "filters",
    (values) => go(address("audit", values)),
    FILTERS.map(([name, label, placeholder]) => field(label, input(name, { value: chosen[name], placeholder }))),
    field("Outcome", select("outcome", [["", "any"], "success", "denied", "refused"], chosen.outcome)),
    h("button.primary", {}, "Search"),
  );
  return [
    heading("Audit", "Every request, newest first. Open an entry for its decision and its receipt."),
    h(
      "section.card",
      {},
      filters,
      panel(visit, (options) => entryList(visit, options, chosen)),
    ),
  ];
}

/**
 * @param {Visit} visit
 * @param {import("../server.mjs").CallOptions} options
 * @param {Record<string, string>} filters
 */
export async function entryList(visit, options, filters) {
  const { items, next, archived, notes: limits } = await call("audit/list", filters, options);
  const dated = items.map((entry) => ({ ...entry, time: new Date(entry.time_ms).toISOString() }));
  return [
    table(
      items,
      {
        Entry: (entry) => link(entry.index, "audit/entry", { index: String(entry.index) }),
        "Time (UTC)": (entry) => h("time", {}, utc(entry.time_ms)),
        Principal: (entry) => [entry.principal, " ", entry.temporary_roles.length > 0 && badge("emergency", "bad")],
        Action: (entry) => entry.action,
        Outcome: (entry) => badge(entry.outcome),
        "Resource and reason": (entry) =>
          h("div.wrap", {}, mono(entry.resources.map(shortResource).join(", ")), reason(entry)),
      },
      filters.request_id
        ? "No entry matches. A request without an entry has had no effect so far; check the result before you repeat it."
        : "No entry matches. Names must be whole, and a date means the start of its day.",
    ),
    notes(
      archived > 0 && !next && `The entries before ${archived} are archived, and were not searched. Read the exports.`,
      filters.resource?.startsWith("alias/") && "An alias stands for every key that it has named.",
      ...limits,
    ),
    pager(
      visit,
      next,
      csvButton("audit", dated, [
        "index",
        "time",
        "principal",
        "action",
        "resources",
        "encryption_context",
        "outcome",
        "reason",
        "request_id",
        "source_address",
      ]),
    ),
  ];
}

/** @param {Entry} entry */
function reason(entry) {
  if (!entry.reason) return null;
  const [cause, ...rest] = (entry.checks.find((check) => check.explanation)?.explanation ?? entry.reason).split("\n");
  return rest.length ? h("details.note", {}, h("summary", {}, cause), rest.join("\n")) : h("p.note", {}, cause);
}

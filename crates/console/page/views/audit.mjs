// Searches of the audit log.

import { isFurtherAccount } from "../health.mjs";
import { call } from "../server.mjs";
import { h, replace } from "../ui/dom.mjs";
import { number, utc } from "../ui/format.mjs";
import { csvButton, pager, panel } from "../ui/panel.mjs";
import { address, go } from "../ui/visit.mjs";
import {
  badge,
  commandBlock,
  field,
  form,
  heading,
  input,
  link,
  notes,
  otherTasks,
  select,
  table,
} from "../ui/widgets.mjs";
import { nameOf, readKeyNames, resourceLink } from "./audit/key-names.mjs";
import { linkStatements } from "./audit/statements.mjs";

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
const ACCOUNT_TASKS = {
  "Find unused keys, grants and roles": "conclave audit unused",
  "Find unusual use": "conclave audit unusual",
  "Write the evidence for an auditor": "conclave report --out report.html",
};
const DOMAIN_TASKS = {
  "Export the log": "conclave audit export --out audit.jsonl",
  "Verify the log": "conclave audit verify",
  "Remove exported entries from the nodes": "conclave audit archive --help",
};

/** @param {Visit} visit */
export function auditView(visit) {
  const chosen = Object.fromEntries(visit.query);
  const filters = form(
    "filters",
    (values) => go(address("audit", { ...values, own_reads: chosen.own_reads })),
    FILTERS.map(([name, label, placeholder]) => field(label, input(name, { value: chosen[name], placeholder }))),
    field("Outcome", select("outcome", [["", "any"], "success", "denied", "refused"], chosen.outcome)),
    field(
      "Requests",
      select(
        "requests",
        [
          ["", "all"],
          ["alerts", "with an alert"],
        ],
        chosen.requests,
      ),
    ),
    h("button.primary", {}, "Search"),
  );
  const tasks = h("div");
  void isFurtherAccount(visit).then((isFurther) =>
    replace(tasks, otherTasks(isFurther ? ACCOUNT_TASKS : { ...ACCOUNT_TASKS, ...DOMAIN_TASKS })),
  );
  return [
    heading("Audit", "Every request, newest first. Open an entry for its decision and its receipt."),
    h(
      "section.card",
      {},
      filters,
      panel(visit, (options) => entryList(visit, options, chosen)),
    ),
    tasks,
  ];
}

/**
 * @param {Visit} visit
 * @param {import("../server.mjs").CallOptions} options
 * @param {Record<string, string>} filters
 */
export async function entryList(visit, options, filters) {
  const { items, next, hidden, archived, notes: limits, command } = await call("audit/list", filters, options);
  const names = await readKeyNames(items, options);
  const reader = { session: visit.session, isFurtherAccount: await isFurtherAccount(visit), names };
  const resources = (/** @type {Entry} */ entry) =>
    entry.resources.map((resource, index) => [index > 0 && ", ", resourceLink(names, resource, entry)]);
  const dated = items.map((entry) => ({ ...entry, time: new Date(entry.time_ms).toISOString() }));
  return [
    ownReadsNote(filters, hidden),
    table(
      items,
      {
        Entry: (entry) => link(entry.index, "audit/entry", { index: String(entry.index) }),
        "Time (UTC)": (entry) => h("time", {}, utc(entry.time_ms)),
        Principal: (entry) => [entry.principal, " ", entry.temporary_roles.length > 0 && badge("emergency", "bad")],
        Action: (entry) => entry.action,
        Outcome: (entry) => badge(entry.outcome),
        "Resource and reason": (entry) => h("div.wrap", {}, resources(entry), remarks(entry), reason(reader, entry)),
      },
      explainEmptyPage(filters, hidden),
    ),
    notes(
      names.note,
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
    commandBlock(command, "The same search on the command line"),
  ];
}

/**
 * @param {Record<string, string>} filters
 * @param {number} hidden
 */
function ownReadsNote(filters, hidden) {
  const toggle = (/** @type {string} */ label, /** @type {string} */ own_reads) =>
    link(label, "audit", { ...filters, own_reads });
  if (filters.own_reads === "show")
    return h("p.note", {}, "Your own reads of metadata are shown. ", toggle("Hide them", ""));
  const text = `This page hides ${number(hidden)} of your own reads of metadata. `;
  return hidden > 0 && h("p.note", {}, text, toggle("Show them", "show"));
}

/**
 * @param {Record<string, string>} filters
 * @param {number} hidden
 */
function explainEmptyPage(filters, hidden) {
  if (hidden > 0) return "This page has no other entry.";
  return filters.request_id
    ? "No entry matches. A request without an entry has had no effect so far; check the result before you repeat it."
    : "No entry matches. Names must be whole, and a date means the start of its day.";
}

/**
 * The statements that have raised an alert, and why the caller claims to have sent the request.
 * @param {Entry} entry
 */
function remarks({ parameters }) {
  return parameters.map(({ name, value }) => [
    name === "Alert" && h("p.note", {}, badge("alert", "bad"), ` ${value}`),
    name === "CallerReason" && h("p.note", {}, `The caller says: ${value}`),
  ]);
}

/**
 * @param {import("./audit/statements.mjs").Reader} reader
 * @param {Entry} entry
 */
function reason(reader, entry) {
  if (!entry.reason) return null;
  const check = entry.checks.find((it) => it.explanation);
  if (!check) {
    const { names } = reader;
    const named = entry.resources.filter((resource) => names.known.has(resource));
    const withAliases = named.reduce(
      (text, arn) => text.replaceAll(arn, nameOf(names, arn, entry.resources)),
      entry.reason,
    );
    return h("p.note", {}, withAliases);
  }
  // An explanation keeps its ARNs, because people copy its advice into policies.
  const [cause, ...rest] = check.explanation.split("\n");
  const linked = (/** @type {string} */ text) => linkStatements(reader, entry, text, check.resource);
  return [
    h("p.note", {}, linked(cause)),
    rest.length > 0 && h("details.note", {}, h("summary", {}, "Details"), linked(rest.join("\n"))),
  ];
}

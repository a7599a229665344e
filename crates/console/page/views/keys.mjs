// The list of keys. The node sorts, filters and counts, and the address has all choices.

import { call } from "../server.mjs";
import { h } from "../ui/dom.mjs";
import { count, day } from "../ui/format.mjs";
import { csvButton, pager, panel } from "../ui/panel.mjs";
import { address, go } from "../ui/visit.mjs";
import {
  badge,
  button,
  commandBlock,
  field,
  form,
  heading,
  input,
  link,
  mono,
  notes,
  pairs,
  select,
  table,
} from "../ui/widgets.mjs";
import { createKey } from "./keys/create.mjs";
import { readPairs } from "./keys/forms.mjs";

/** @import { ListedKey } from "../calls.d.ts" */

const LOCAL_USE = "The last use counts only this domain. A key that seems unused can have busy copies elsewhere.";
const SCOPES = [
  ["", "Aliases, or a whole id"],
  ["details", "Also descriptions and tags"],
];
const STATES = [
  ["", "Any"],
  "Enabled",
  "Disabled",
  "Unavailable",
  "Creating",
  "Updating",
  "PendingImport",
  "PendingDeletion",
  "PendingReplicaDeletion",
];
// Each choice has its value in the address, its label, and its part of the query.
const USES = [
  { value: "", label: "Any", query: {} },
  { value: "1d", label: "Within 24 hours", query: { used_within_days: 1 } },
  { value: "30d", label: "Within 30 days", query: { used_within_days: 30 } },
  { value: "not-30d", label: "Not within 30 days", query: { unused_for_days: 30 } },
  { value: "not-90d", label: "Not within 90 days", query: { unused_for_days: 90 } },
  { value: "not-365d", label: "Not within a year", query: { unused_for_days: 365 } },
];
const ORDERS = [
  { value: "", label: "Alias, A to Z", query: { sort: "alias" } },
  { value: "alias-reverse", label: "Alias, Z to A", query: { sort: "alias", reverse: true } },
  { value: "newest", label: "Newest first", query: { sort: "created", reverse: true } },
  { value: "oldest", label: "Oldest first", query: { sort: "created" } },
];

/** @param {import("../ui/visit.mjs").Visit} visit */
export function keysView(visit) {
  const chosen = Object.fromEntries(visit.query);
  const { search = "", scope = "", state = "", tag = "", used = "", sort = "", marker = "" } = chosen;
  const filters = form(
    "filters",
    (values) => go(address("keys", values)),
    field("Search", input("search", { type: "search", value: search, placeholder: "payments" })),
    field("Look in", select("scope", SCOPES, scope)),
    field("State", select("state", STATES, state)),
    field("Has the tag", input("tag", { value: tag, placeholder: "NAME or NAME=VALUE" })),
    field("Last use", select("used", toOptions(USES), used)),
    field("Order", select("sort", toOptions(ORDERS), sort)),
    h("button", {}, "Find"),
  );
  const isFiltered = Boolean(search || state || tag || used);
  const list = panel(visit, async (options) => {
    const query = {
      states: state ? [state] : [],
      tags: readPairs(tag),
      ...findQuery(USES, used),
      ...findQuery(ORDERS, sort),
    };
    const page = await call("keys/list", { search, in_details: scope === "details", query, marker }, options);
    const total = page.total !== null && count(page.total, isFiltered ? "matching key" : "key");
    const reset = isFiltered && link("Show all keys", "keys", { sort });
    return [
      h("div.heading", {}, total && h("strong", {}, total), reset),
      notes(...page.notes, page.items.some((key) => key.copies.length > 1) && LOCAL_USE),
      keyTable(page.items, isFiltered || marker ? "No key on this page matches." : "Your account has no keys yet."),
      pager(visit, page.next, keysAsCsv(page.items)),
      page.command && commandBlock(page.command),
    ];
  });
  return [
    heading(
      "Keys",
      "Find a key to see its use, its policy and who can use it.",
      button("Create key", () => createKey(visit), "primary"),
    ),
    h("section.card", {}, filters, list),
  ];
}

/** @param {{ value: string, label: string }[]} choices */
function toOptions(choices) {
  return choices.map(({ value, label }) => [value, label]);
}

/**
 * @param {{ value: string, query: object }[]} choices
 * @param {string} value from the address, which anybody can edit
 */
function findQuery(choices, value) {
  const found = choices.find((choice) => choice.value === value);
  if (!found) throw new Error(`The address has the unknown choice “${value}”. Press “Find”.`);
  return found.query;
}

/**
 * @param {ListedKey[]} keys
 * @param {string} whenEmpty
 */
function keyTable(keys, whenEmpty) {
  return table(
    keys,
    {
      Key: (key) => [
        link(key.aliases.join(", ") || mono(key.id), "keys/show", { key: key.id }),
        key.aliases.length > 0 && h("p.note.cut", { title: key.id }, mono(key.id)),
      ],
      State: (key) => badge(key.state || "no right to describe"),
      Type: (key) => mono(key.spec),
      Description: (key) => h("div.clamp", {}, key.description),
      Tags: (key) => (key.has_hidden_tags ? h("span.muted", {}, "unknown") : pairs(key.tags)),
      Created: (key) => h("time", {}, day(key.created_ms)),
      Used: (key) => [
        h(key.last_use_ms ? "time" : "span.muted", {}, describeUse(key)),
        key.stored_keys > 0 && h("p.note", {}, count(key.stored_keys, "stored key")),
      ],
    },
    whenEmpty,
  );
}

/** @param {ListedKey} key */
function describeUse({ last_use_ms }) {
  return typeof last_use_ms === "number" ? day(last_use_ms) || "never" : "unknown";
}

/** @param {ListedKey[]} keys */
function keysAsCsv(keys) {
  const rows = keys.map((key) => ({
    ...key,
    tags: key.has_hidden_tags ? "unknown" : key.tags,
    created: day(key.created_ms),
    last_use: describeUse(key),
  }));
  return csvButton("keys", rows, [
    "id",
    "aliases",
    "state",
    "spec",
    "description",
    "tags",
    "created",
    "last_use",
    "stored_keys",
  ]);
}

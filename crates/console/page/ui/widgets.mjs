// The small parts of all views.

import { h, replace } from "./dom.mjs";
import { number } from "./format.mjs";
import { address } from "./visit.mjs";

/** @import { Attributes, Child } from "./dom.mjs" */
/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

const FOLDED_ROWS = 6;

/** @type {[Tone, string[]][]} */
const TONES = [
  ["good", ["open", "serving", "Enabled", "success", "succeeded", "valid", "active", "allowed", "passed", "verified"]],
  [
    "warn",
    [
      "sealed",
      "share-ready",
      "drained",
      "Disabled",
      "Unavailable",
      "refused",
      "warning",
      "conditional",
      "blocked",
      "interrupted",
      "waiting",
      "suspended",
      "behind",
    ],
  ],
  [
    "bad",
    ["unreachable", "unproven", "PendingDeletion", "denied", "failed", "failure", "revoked", "expired", "broken"],
  ],
];

/**
 * @param {string} state
 * @returns {Tone}
 */
export function toneOf(state) {
  return TONES.find(([, states]) => states.includes(state))?.[0] ?? "plain";
}

/** @param {string} state */
export function badge(state, tone = toneOf(state)) {
  return h(`span.badge.${tone}`, {}, state);
}

/** @param {string[]} texts */
export function chips(texts) {
  return (
    texts.length > 0 &&
    h(
      "span.chips",
      {},
      texts.map((text) => h("span.chip", {}, text)),
    )
  );
}

/** @param {import("../calls.d.ts").Pair[]} list */
export function pairs(list) {
  return (
    list.length > 0 &&
    h(
      "span.chips",
      {},
      list.map(({ name, value }) => h("span.chip", {}, h("b", {}, name), " = ", value)),
    )
  );
}

/** @param {string | null} text */
export function mono(text) {
  return text && h("span.mono", {}, text);
}

/**
 * Shows the parts between backticks as commands.
 * @param {string} text
 */
export function prose(text) {
  return text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

/**
 * Like `prose`, with a button that copies each command.
 * @param {string} text its commands come quoted from the server
 */
export function copyableProse(text) {
  return text.split("`").map((part, index) => {
    if (index % 2 === 0) return part;
    return h("span.copyable", {}, h("code", {}, keepFlagsWhole(part)), copyButton(part));
  });
}

/** @param {(string | null | false)[]} texts */
export function notes(...texts) {
  return texts.map((text) => text && h("p.note", {}, prose(text)));
}

/**
 * @param {Child} text
 * @param {string} path
 * @param {Record<string, string>} [query]
 */
export function link(text, path, query) {
  return h("a", { href: address(path, query) }, text);
}

/**
 * @param {string} label
 * @param {() => unknown} act
 * @param {"normal" | "primary" | "danger" | "skip"} kind
 */
export function button(label, act, kind = "normal") {
  const element = /** @type {HTMLButtonElement} */ (h(`button.${kind}`, { type: "button" }, label));
  element.onclick = () => void act();
  return element;
}

/**
 * @param {string} title
 * @param {Child} subtitle
 * @param {Child[]} actions
 */
export function heading(title, subtitle, ...actions) {
  return h(
    "header.heading",
    {},
    h("div", {}, h("h1", {}, title), h("p.muted", {}, subtitle)),
    h("div.row", {}, actions),
  );
}

/**
 * @param {string} title
 * @param {Child} body
 * @param {Child[]} actions
 */
export function card(title, body, ...actions) {
  return h(
    "section.card",
    { "aria-label": title },
    h("header.heading", {}, h("h2", {}, title), h("div.row", {}, actions)),
    body,
  );
}

/**
 * @param {Tone} tone
 * @param {string} title
 * @param {Child[]} body
 */
export function notice(tone, title, ...body) {
  return h(
    `div.notice.${tone}`,
    { role: tone === "bad" ? "alert" : "status" },
    h("strong", {}, title),
    h("div", {}, body),
  );
}

/** @param {Record<string, Child>} values empty values are left out */
export function facts(values) {
  return h(
    "dl.facts",
    {},
    Object.entries(values).map(([name, value]) => !!value && [h("dt", {}, name), h("dd", {}, value)]),
  );
}

/**
 * @template Item
 * @param {Item[]} items
 * @param {Record<string, (item: Item) => Child>} columns
 * @param {string} whenEmpty
 */
export function table(items, columns, whenEmpty) {
  if (items.length === 0) return h("p.empty", {}, prose(whenEmpty));
  const head = h(
    "tr",
    {},
    Object.keys(columns).map((title) => h("th", { scope: "col" }, title)),
  );
  const rows = items.map((item) =>
    h(
      "tr",
      {},
      Object.entries(columns).map(([title, cell]) => h("td", { "data-title": title }, cell(item))),
    ),
  );
  return h("div.scroll", {}, h("table", {}, h("thead", {}, head), h("tbody", {}, rows)));
}

/**
 * A table that shows its first rows, and the others on demand.
 * @type {typeof table}
 */
export function foldedTable(items, columns, whenEmpty) {
  const element = h("div.stack", { tabindex: -1 }, table(items.slice(0, FOLDED_ROWS), columns, whenEmpty));
  const unfold = () => {
    element.replaceChildren(table(items, columns, whenEmpty));
    element.focus({ preventScroll: true });
  };
  if (items.length > FOLDED_ROWS) element.append(button(`Show all ${items.length} rows`, unfold));
  return element;
}

/**
 * Shows the first items, and a further batch on each demand, so that thousands of them cost nothing.
 * @template Item
 * @param {Item[]} items
 * @param {number} batch
 * @param {(shown: Item[]) => Child} show
 */
export function inBatches(items, batch, show) {
  const element = h("div.stack", { tabindex: -1 });
  const showFirst = (/** @type {number} */ shown) => {
    const left = items.length - shown;
    const showMore = () => {
      showFirst(shown + batch);
      element.focus({ preventScroll: true });
    };
    const label = left > batch ? `Show ${batch} more of ${number(left)}` : `Show ${left} more`;
    replace(element, show(items.slice(0, shown)), left > 0 && button(label, showMore));
  };
  showFirst(batch);
  return element;
}

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
export function field(label, control) {
  control.id = crypto.randomUUID();
  return h("div.field", {}, h("label", { for: control.id }, label), control);
}

/**
 * @param {string} name
 * @param {Attributes} attributes
 */
export function input(name, attributes = {}) {
  return /** @type {HTMLInputElement} */ (
    h("input", { name, autocomplete: "off", spellcheck: "false", ...attributes })
  );
}

/**
 * @param {string} name
 * @param {(string | string[])[]} choices values, or pairs of a value and a label
 * @param {string | null} [chosen]
 */
export function select(name, choices, chosen) {
  const options = choices.map((choice) => {
    const [value, label = value] = [choice].flat();
    return h("option", { value, selected: value === chosen }, label);
  });
  return /** @type {HTMLSelectElement} */ (h("select", { name }, options));
}

/**
 * @param {"filters" | "stack"} layout
 * @param {(values: Record<string, string>) => unknown} submit
 * @param {Child[]} children
 */
export function form(layout, submit, ...children) {
  const element = /** @type {HTMLFormElement} */ (h(`form.${layout}`, {}, children));
  element.onsubmit = (event) => {
    event.preventDefault();
    submit(formValues(element));
  };
  return element;
}

/** @param {HTMLFormElement} element */
export function formValues(element) {
  return Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, String(value).trim()]));
}

/**
 * Lines for a shell, with a button that copies them.
 * @param {string} text
 */
export function commandBlock(text, label = "The same on the command line") {
  return h(
    "div.command",
    { role: "group", "aria-label": label },
    h("div.heading", {}, h("span.note", {}, label), copyButton(text)),
    h("pre", { tabindex: 0 }, keepFlagsWhole(text)),
  );
}

/** @param {string} text */
function copyButton(text) {
  const copy = button("Copy", () =>
    navigator.clipboard.writeText(text).then(
      () => copy.replaceChildren("Copied"),
      () => copy.replaceChildren("Select the text to copy it"),
    ),
  );
  return copy;
}

/** @param {string} command */
function keepFlagsWhole(command) {
  return command.split(/(?<= )(--[a-z-]{1,30})/).map((part, index) => (index % 2 ? h("span.flag", {}, part) : part));
}

/**
 * Names a task that the console cannot do, with its command.
 * @param {string} task such as "A restore drill needs operator shares."
 * @param {string} command must contain no text from the cluster or from a form, because only the server quotes
 */
export function commandOnly(task, command) {
  return h("p.note", {}, `${task} Run `, h("code", {}, command), ".");
}

/**
 * Like `commandOnly`, for several tasks.
 * @param {Record<string, string>} commands by task; each is a constant text, or comes quoted from the server
 */
export function commandList(commands) {
  return h(
    "dl.commands",
    {},
    Object.entries(commands).map(([task, command]) => [
      h("dt", {}, task),
      h("dd", {}, h("code", {}, keepFlagsWhole(command))),
    ]),
  );
}

/**
 * A folded `commandList` for the end of a page.
 * @param {Record<string, string>} commands
 */
export function otherTasks(commands) {
  return h("details.card", {}, h("summary", {}, "Only on the command line"), commandList(commands));
}

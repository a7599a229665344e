// Parts of a view that load and fail by themselves, so that a missing right hides only its own part.

import { CallError, call } from "../server.mjs";
import { download, h, replace } from "./dom.mjs";
import { button, link, notice, prose } from "./widgets.mjs";

/** @import { CallOptions } from "../server.mjs" */
/** @import { Child } from "./dom.mjs" */
/** @import { Visit } from "./visit.mjs" */

const TITLES = new Map([
  ["AccessDeniedException", "You lack the right for this"],
  ["Unreachable", "The cluster does not answer, or has no quorum"],
  ["OutcomeUnknown", "The change may or may not have taken effect"],
  ["NotFoundException", "Not found"],
  ["ConsoleUnreachable", "The console does not answer"],
  ["SignedOut", "Your session has ended"],
  ["SignInFailed", "The sign-in has failed"],
  ["AbortError", "Stopped"],
]);

/** @param {unknown} error */
export function errorNotice(error, mayLink = true) {
  const { name, message } = error instanceof Error ? error : new Error(String(error));
  if (error instanceof CallError && error.approvalId) return approvalNotice(error);
  const isDenial = name === "AccessDeniedException";
  // The link leads to the audit log, which this person may not read.
  const isDeadEnd = message.includes("conclave:ListAudit");
  const id =
    mayLink && !isDeadEnd && (isDenial || name === "OutcomeUnknown") && error instanceof CallError && error.requestId;
  return notice(
    isDenial ? "warn" : "bad",
    TITLES.get(name) ?? "The request has failed",
    prose(message || name),
    isDeadEnd && h("p", {}, "An auditor can read the log for you, and explain a denial by its request id."),
    id &&
      h("p", {}, link(isDenial ? "Explain this denial" : "Look for it in the audit log", "audit", { request_id: id })),
  );
}

/** @param {CallError} denial has opened an approval request */
function approvalNotice(denial) {
  return notice(
    "info",
    "This step waits for another person",
    h("p", {}, prose(denial.message)),
    h(
      "p",
      {},
      "They also find it in their own console, under ",
      link("Access, Approvals", "access", { tab: "approvals" }),
      ". Nothing changes until you repeat the step.",
    ),
  );
}

/**
 * Shows the progress of `load`, and then its result or its error.
 * @param {Visit} visit
 * @param {(options: CallOptions) => Promise<Child>} load
 */
export function panel(visit, load) {
  const stopped = new AbortController();
  const [bar, text] = [h("progress", { "aria-label": "Progress" }), h("span", {}, "Loading…")];
  const stop = button("Stop", () => stopped.abort(new DOMException("You have stopped this work.", "AbortError")));
  const element = h("div.stack", { "aria-busy": "true" }, h("div.loading", {}, bar, text, stop));
  stop.hidden = true;
  load({
    signal: AbortSignal.any([visit.signal, stopped.signal]),
    onProgress(progress) {
      replace(text, progress.text);
      if (progress.fraction !== null) bar.setAttribute("value", String(progress.fraction));
      stop.hidden = false;
    },
  })
    .catch(errorNotice)
    .then((content) => {
      replace(element, content);
      element.ariaBusy = null;
    });
  return element;
}

/**
 * A button that fills `target` with a panel, for work that is long or writes many audit entries.
 * @param {Visit} visit
 * @param {string} label
 * @param {HTMLElement} target
 * @param {(options: CallOptions) => Promise<Child>} load
 */
export function loadButton(visit, label, target, load) {
  return button(label, () => target.querySelector("[aria-busy]") ?? replace(target, panel(visit, load)));
}

/**
 * The links to the first and to the next page of a listing.
 * @param {Visit} visit
 * @param {string | null} next
 * @param {Child[]} actions
 */
export function pager({ path, query }, next, ...actions) {
  const at = (/** @type {string} */ marker) => ({ ...Object.fromEntries(query), marker });
  const links = [query.has("marker") && link("First page", path, at("")), next && link("Next page", path, at(next))];
  return (
    [...actions, ...links].some(Boolean) && h("footer.heading", {}, h("div.row", {}, actions), h("div.row", {}, links))
  );
}

/**
 * @template {object} Item
 * @param {string} name
 * @param {Item[]} items
 * @param {(keyof Item)[]} columns
 */
export function csvButton(name, items, columns) {
  const toText = (/** @type {unknown} */ value) => (typeof value === "object" ? JSON.stringify(value) : String(value));
  const save = async () => {
    const rows = [columns, ...items.map((item) => columns.map((column) => toText(item[column] ?? "")))];
    download(`${name}.csv`, await call("csv", { rows }));
  };
  const problem = h("div");
  return (
    items.length > 0 &&
    h(
      "div.row",
      {},
      button("Download CSV", () => save().catch((error) => replace(problem, errorNotice(error)))),
      problem,
    )
  );
}

// Modal forms. The browser traps the focus, closes on Escape, and returns the focus afterwards.

import { CallError } from "../server.mjs";
import { h, replace } from "./dom.mjs";
import { errorNotice } from "./panel.mjs";
import { button, field, form, input } from "./widgets.mjs";

const TOAST_MS = 6000;

/**
 * @param {object} options
 * @param {string} options.title
 * @param {import("./dom.mjs").Child} options.body
 * @param {import("./dom.mjs").Child} [options.footer] follows all fields
 * @param {string} [options.action] the label of the button. Without it, the dialog only informs
 * @param {string} [options.phrase] for a dangerous action: the text to type. The server checks the value `confirm` too
 * @param {(values: Record<string, string>) => Promise<string>} [options.submit] returns the message of a success
 */
export function openDialog({ title, body, footer, action, phrase, submit }) {
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-label": title }));
  const send = /** @type {HTMLButtonElement} */ (h(phrase ? "button.danger" : "button.primary", {}, action));
  const [typed, problem] = [input("confirm"), h("div")];
  let isSending = false;
  let showsRefusal = false;
  const refresh = () => {
    send.disabled = isSending || typed.value.trim() !== (phrase ?? "");
  };
  const run = async (/** @type {Record<string, string>} */ values) => {
    if (!action || !submit) return;
    isSending = true;
    showsRefusal = false;
    refresh();
    replace(problem, h("p.note", {}, "Waiting for the cluster…"));
    try {
      showToast(await submit(values));
      dialog.close();
    } catch (error) {
      replace(problem, errorNotice(error));
      showsRefusal = !outlastsEdits(error);
      // Closing the dialog does not take back a change, so the person must still see the outcome.
      if (!dialog.open && document.querySelector(".content")) document.body.appendChild(dialog).showModal();
    }
    isSending = false;
    refresh();
  };
  typed.oninput = refresh;
  dialog.onclose = () => dialog.remove();
  const element = form(
    "stack",
    run,
    h("h2", {}, title),
    body,
    phrase && field(`Type “${phrase}” to confirm`, typed),
    footer,
    problem,
    h(
      "div.row.end",
      {},
      button("Close", () => dialog.close()),
      action && send,
    ),
  );
  element.addEventListener("input", () => showsRefusal && replace(problem));
  dialog.append(element);
  refresh();
  document.body.appendChild(dialog).showModal();
  return element;
}

/**
 * Whether an error tells of something that an edit of the form does not undo: an approval request, or a change that
 * may have happened.
 * @param {unknown} error
 */
function outlastsEdits(error) {
  const unknown = ["OutcomeUnknown", "ConsoleUnreachable"];
  return error instanceof CallError && (Boolean(error.approvalId) || unknown.includes(error.name));
}

/** @param {string} text */
export function showToast(text) {
  document.querySelector(".toast")?.remove();
  const toast = document.body.appendChild(h("div.toast", { role: "status" }, text));
  setTimeout(() => toast.remove(), TOAST_MS);
}

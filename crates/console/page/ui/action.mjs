// Actions: the calls that change something. Each shows its equivalent command, which the server writes and quotes.

import { CallError, call } from "../server.mjs";
import { openDialog } from "./dialog.mjs";
import { h, replace } from "./dom.mjs";
import { go } from "./visit.mjs";
import { commandBlock, formValues, notice } from "./widgets.mjs";

/** @import { Results } from "../calls.d.ts" */
/** @import { Child } from "./dom.mjs" */
/** @import { Visit } from "./visit.mjs" */

/**
 * Asks for the parameters and the confirmation of an action, and performs it. A team console shows only the command
 * of an action that needs a certificate. If another person must approve, the dialog says so and stays open.
 * @template {keyof Results} Name
 * @param {Visit} visit
 * @param {object} options
 * @param {Name} options.name a row of src/api/table.rs
 * @param {string} options.title
 * @param {string} options.label of the button
 * @param {Child} options.body text and fields
 * @param {(values: Record<string, string>) => object} options.parameters also called with an incomplete form
 * @param {string} [options.phrase] the text that the server wants typed
 * @param {boolean} [options.needsCertificate] although the row admits sessions
 * @param {boolean} [options.hasRequestId] for an action that creates something, and takes the field `request_id`
 * @param {string} [options.waiting] for a view that shows approval requests itself: the message if another person must
 *   approve. The dialog then closes, and the view reloads
 * @param {string | ((result: Results[Name]) => string)} options.done the message of a success. With a plain text, the
 *   view reloads
 */
export function openAction(
  { session },
  { name, title, label, body, parameters, phrase, needsCertificate, hasRequestId, waiting, done },
) {
  const isPossible = session.actions[name] && !(needsCertificate && session.is_team);
  const command = liveCommand(name, isPossible ? undefined : "Run this instead");
  let requestId = hasRequestId ? crypto.randomUUID() : undefined;
  const element = openDialog({
    title,
    action: isPossible ? label : undefined,
    phrase: isPossible ? phrase : undefined,
    body: [body, !isPossible && certificateNotice()],
    footer: command.element,
    async submit({ confirm, ...values }) {
      try {
        const result = await call(name, { ...parameters(values), confirm, request_id: requestId });
        if (typeof done !== "string") return done(result);
        go();
        return done;
      } catch (error) {
        // Under one id, the nodes repeat their first decision. That helps after a lost response, not after a refusal.
        if (requestId && isDecision(error)) requestId = crypto.randomUUID();
        if (!(waiting && error instanceof CallError && error.approvalId)) throw error;
        go();
        return waiting;
      }
    },
  });
  const refresh = () =>
    command.show(() => {
      const { confirm: _, ...values } = formValues(element);
      return parameters(values);
    });
  // A click can add or remove a field.
  for (const type of ["input", "change", "click"]) element.addEventListener(type, refresh);
  refresh();
}

/**
 * Whether the nodes have decided a request. Only their errors have the names of AWS KMS.
 * @param {unknown} error
 */
function isDecision(error) {
  const undecided = ["ThrottlingException", "KMSInternalException"];
  return error instanceof CallError && error.name.endsWith("Exception") && !undecided.includes(error.name);
}

export function certificateNotice() {
  return notice(
    "info",
    "A team console cannot do this",
    "It needs your own certificate. Run the command, or the personal console, on your own machine.",
  );
}

/**
 * The command of an action, for parameters that change.
 * @param {keyof Results} action
 * @param {string} [label]
 */
export function liveCommand(action, label) {
  const element = h("div");
  let latest = "";
  /** @param {() => object} read may throw for an incomplete form */
  const show = async (read) => {
    let asked = "";
    try {
      const parameters = read();
      asked = JSON.stringify(parameters);
      if (asked === latest) return;
      latest = asked;
      const text = await call("command", { action, parameters });
      if (latest === asked) replace(element, commandBlock(text, label));
    } catch {
      if (!asked) latest = "";
      if (latest === asked) replace(element, h("p.note", {}, "The command appears when the form is complete."));
    }
  };
  return { element, show };
}

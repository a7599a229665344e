// A field that says what is wrong with a name while the person types it. The server has the rules.

import { call } from "../server.mjs";
import { h, replace } from "./dom.mjs";
import { field } from "./widgets.mjs";

/**
 * @param {string} label
 * @param {HTMLInputElement} control
 * @param {"principal" | "alias"} kind
 * @param {() => string} readPrefix the beginning that the name needs
 */
export function nameField(label, control, kind, readPrefix = () => "") {
  const problem = h("p.problem", { id: crypto.randomUUID(), "aria-live": "polite" });
  control.setAttribute("aria-describedby", problem.id);
  control.addEventListener("input", async () => {
    const name = control.value.trim();
    replace(problem);
    // The action checks the name again, and reports a console that does not answer.
    let text = name && (await call("names/check", { [kind]: name }).catch(() => ""));
    const prefix = readPrefix();
    if (prefix.startsWith(name)) text = "";
    else if (!name.startsWith(prefix)) text = `In your account, names begin with “${prefix}”.`;
    if (name !== control.value.trim()) return;
    control.ariaInvalid = String(text !== "");
    replace(problem, text);
  });
  const element = field(label, control);
  element.append(problem);
  return element;
}

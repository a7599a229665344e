// The first half of giving a service access: its name, its keys and actions, their effect, and its role.

import { watchHealth } from "../../health.mjs";
import { call } from "../../server.mjs";
import { certificateNotice, openAction } from "../../ui/action.mjs";
import { h, replace } from "../../ui/dom.mjs";
import { nameField } from "../../ui/names.mjs";
import { panel } from "../../ui/panel.mjs";
import { address, go } from "../../ui/visit.mjs";
import { button, card, chips, field, form, heading, input, link, notes, notice, pairs } from "../../ui/widgets.mjs";
import { effectTable, keyName } from "./parts.mjs";

/** @import { KeyChoice } from "../../calls.d.ts" */
/** @import { CallOptions } from "../../server.mjs" */
/** @import { Child } from "../../ui/dom.mjs" */
/** @import { Visit } from "../../ui/visit.mjs" */

const USUAL_ACTIONS = ["Encrypt", "Decrypt", "GenerateDataKey"];

/** @param {Visit} visit */
export function giveView(visit) {
  /** @type {Map<string, KeyChoice>} */
  const keys = new Map();
  const actions = new Set(visit.query.get("actions")?.split(",").filter(Boolean) ?? USUAL_ACTIONS);
  const name = input("name", { placeholder: "billing", value: visit.query.get("name") ?? "" });
  let prefix = "";
  watchHealth(visit.domain, visit.signal, (seen) => {
    if (seen instanceof Error) return;
    prefix = seen.name_prefix;
    name.placeholder = `${prefix}billing`;
  });
  const keepInAddress = () => {
    const query = new URLSearchParams({ name: name.value, actions: [...actions].join(",") });
    for (const arn of keys.keys()) query.append("key", arn);
    history.replaceState(null, "", `#/${visit.path}?${query}`);
  };
  const [choices, effect] = [h("div.stack"), h("div")];
  let version = new AbortController();
  // An effect never stands beside another choice.
  const dropEffect = () => {
    version.abort();
    version = new AbortController();
    replace(effect);
  };
  const listOffered = () => [...new Set([...keys.values()].flatMap((key) => key.actions))];
  const showActions = () => {
    const toggle = (/** @type {string} */ action, /** @type {boolean} */ isOn) => {
      if (isOn) actions.add(action);
      else actions.delete(action);
      keepInAddress();
      dropEffect();
    };
    const boxes = listOffered().map((action) => checkbox(action, actions.has(action), (isOn) => toggle(action, isOn)));
    replace(choices, boxes.length ? h("div.choices", {}, boxes) : notes("Choose a key to see its actions."));
    dropEffect();
  };
  const showEffect = () => {
    dropEffect();
    const rights = { keys: [...keys.keys()], actions: listOffered().filter((action) => actions.has(action)) };
    const request = { name: name.value.trim(), rights };
    const untilEdit = { ...visit, signal: AbortSignal.any([visit.signal, version.signal]) };
    replace(
      effect,
      panel(untilEdit, (options) => preview(visit, request, options)),
    );
  };
  name.oninput = () => {
    keepInAddress();
    dropEffect();
  };
  const followKeys = () => {
    keepInAddress();
    showActions();
  };
  showActions();
  return [
    heading("Give a service access", "The service gets a role of its own, for exactly these keys and actions."),
    visit.session.is_team && certificateNotice(),
    card("1. Name", [
      nameField("Name of the service", name, "principal", () => prefix),
      notes("Use a-z, 0-9, dots, dashes and underscores. The name appears in the audit log, and stays taken for ever."),
    ]),
    card("2. Keys", keyPicker(visit, keys, followKeys)),
    card("3. Actions", choices),
    card("4. Effect", [h("div.row", {}, button("Show the effect", showEffect, "primary")), effect]),
  ];
}

/**
 * @param {Child} label
 * @param {boolean} isOn
 * @param {(isOn: boolean) => void} onChange
 */
function checkbox(label, isOn, onChange) {
  const box = input("", { type: "checkbox", checked: isOn });
  box.onchange = () => onChange(box.checked);
  return h("label.choice", {}, box, label);
}

/**
 * Shows the chosen keys above the results of the latest search.
 * @param {Visit} visit
 * @param {Map<string, KeyChoice>} chosen
 * @param {() => void} onChange
 */
function keyPicker(visit, chosen, onChange) {
  const list = h("div");
  const choose = (/** @type {KeyChoice} */ key, /** @type {boolean} */ isOn) => {
    if (isOn) chosen.set(key.arn, key);
    else chosen.delete(key.arn);
    onChange();
  };
  const row = (/** @type {KeyChoice} */ key) =>
    h(
      "div.row",
      {},
      checkbox(keyName(key), chosen.has(key.arn), (isOn) => choose(key, isOn)),
      pairs(key.tags),
    );
  const find = (/** @type {string[]} */ searches, /** @type {boolean} */ choosesResult) => {
    const earlier = new Map(chosen);
    const results = panel(visit, async (options) => {
      const pages = await Promise.all(searches.map((search) => call("services/keys", { search }, options)));
      const items = pages.flatMap((page, index) => page.items.map((key) => withMatchesFirst(key, searches[index])));
      const gaps = pages.flatMap((page) => page.notes);
      if (choosesResult) for (const key of items) choose(key, true);
      return [
        items.filter((key) => !earlier.has(key.arn)).map(row),
        items.length + gaps.length === 0 &&
          h("p.empty", {}, "No key matches. ", link("Create a key", "keys"), " first."),
        notes(...gaps),
      ];
    });
    replace(list, h("div.stack", {}, [...earlier.values()].map(row), results));
  };
  const linked = visit.query.getAll("key");
  find(linked.length > 0 ? linked : [""], linked.length > 0);
  return [
    form(
      "filters",
      ({ search }) => find([search], false),
      field("Part of an alias, or a whole id or ARN", input("search", { type: "search" })),
      h("button", {}, "Find"),
    ),
    list,
    notes("An ARN works even if you may not list keys, and for a key of another account."),
  ];
}

/**
 * A name shows only a few aliases, and must show the one that the person has looked for.
 * @param {KeyChoice} key
 * @param {string} search
 */
function withMatchesFirst(key, search) {
  const rank = (/** @type {string} */ alias) => (alias.toLowerCase().includes(search.toLowerCase()) ? 0 : 1);
  return { ...key, aliases: key.aliases.toSorted((a, b) => rank(a) - rank(b)) };
}

/**
 * @param {Visit} visit
 * @param {{ name: string, rights: { keys: string[], actions: string[] } }} request
 * @param {CallOptions} options
 */
async function preview(visit, request, options) {
  const { name } = request;
  const found = await call("services/preview", request, options);
  if (!found) {
    return notice(
      "warn",
      `The service ${name} exists, so your choice is not added to it`,
      h("p", {}, "To add the keys, choose “Edit the policy” on its page. Put these under Resource:"),
      h("pre", { tabindex: 0 }, request.rights.keys.map((arn) => JSON.stringify(arn)).join(",\n")),
      h("p", {}, `Put any missing action under Action: ${request.rights.actions.map((it) => `kms:${it}`).join(", ")}.`),
      h("p", {}, link("Continue with it", "access/service", { name })),
    );
  }
  const create = () =>
    openAction(visit, {
      name: "services/create",
      title: `Create the role ${name}`,
      label: "Create the role",
      body: h("p", {}, "Nobody holds the role yet. The service gets its credentials in the next step."),
      parameters: () => request,
      done() {
        go(address("access/service", { name }));
        return "The role is created.";
      },
    });
  return [
    found.present_roles &&
      notice("warn", `A principal is named ${name}`, "It can get the new role too. ", chips(found.present_roles)),
    effectTable(found.effects),
    notes("A grant or the policy of another key can give this name further rights."),
    h("div.row.end", {}, button("Continue", create, "primary")),
  ];
}

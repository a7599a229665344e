// The aliases, the tags and the description of a key.

import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { nameField } from "../../ui/names.mjs";
import { button, card, field, input, mono, pairs, table } from "../../ui/widgets.mjs";
import { isEditable, nameOf, pairsInput, readPairs, rowButton } from "./forms.mjs";

/** @import { Key } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

const TAG_EFFECT = "Policies and residency rules can depend on tags, so a change can give or take access.";

/**
 * @param {Visit} visit
 * @param {Key} key
 */
export function aliasesCard(visit, key) {
  const aliasField = () => nameField("Alias", input("alias", { required: true }), "alias");
  const add = () =>
    openAction(visit, {
      name: "keys/alias",
      title: `Add an alias: ${nameOf(key)}`,
      label: "Add",
      body: aliasField(),
      parameters: ({ alias }) => ({ key: key.id, alias, change: "create" }),
      done: "The alias is added.",
    });
  const move = () =>
    openAction(visit, {
      name: "keys/alias",
      title: `Move an alias here: ${nameOf(key)}`,
      label: "Move",
      phrase: `move to ${key.id.slice(0, 8)}`,
      body: [
        h("p", {}, "Every application with this alias uses this key at once. Old data still needs the old key."),
        aliasField(),
      ],
      parameters: ({ alias }) => ({ key: key.id, alias, change: "move" }),
      done: "The alias is moved.",
    });
  const remove = (/** @type {string} */ alias) =>
    openAction(visit, {
      name: "keys/alias",
      title: `Remove ${alias}`,
      label: "Remove",
      phrase: `remove ${alias}`,
      body: h("p", {}, "Every request with this alias fails at once. The key does not change."),
      parameters: () => ({ key: key.id, alias, change: "delete" }),
      done: "The alias is removed.",
    });
  const list = table(
    key.aliases,
    {
      Alias: (alias) => h("div.wrap", {}, mono(alias)),
      "": (alias) => rowButton("Remove", alias, () => remove(alias)),
    },
    "The key has no alias.",
  );
  return card("Aliases", list, isEditable(key) && [button("Add an alias", add), button("Move an alias here", move)]);
}

/**
 * @param {Visit} visit
 * @param {Key} key
 */
export function tagsCard(visit, key) {
  const set = () =>
    openAction(visit, {
      name: "keys/tag",
      title: `Add or change tags: ${nameOf(key)}`,
      label: "Save",
      body: [
        h("p", {}, `A name that the key already has gets the new value, and the other tags stay. ${TAG_EFFECT}`),
        field("Tags", pairsInput("tags", { rows: 4, required: true })),
      ],
      parameters: ({ tags }) => ({ key: key.id, tags: readPairs(tags) }),
      done: "The tags are saved.",
    });
  const remove = (/** @type {import("../../calls.d.ts").Pair} */ tag) =>
    openAction(visit, {
      name: "keys/untag",
      title: `Remove a tag: ${nameOf(key)}`,
      label: "Remove",
      body: [pairs([tag]), h("p", {}, TAG_EFFECT)],
      parameters: () => ({ key: key.id, name: tag.name }),
      done: "The tag is removed.",
    });
  const list = table(
    key.tags,
    {
      Name: (tag) => h("div.wrap", {}, tag.name),
      Value: (tag) => h("div.wrap", {}, tag.value),
      "": (tag) => isEditable(key) && rowButton("Remove", `the tag ${tag.name}`, () => remove(tag)),
    },
    "The key has no tags.",
  );
  return card("Tags", list, isEditable(key) && button("Add or change tags", set));
}

/**
 * @param {Visit} visit
 * @param {Key} key
 */
export function descriptionButton(visit, key) {
  const edit = () => {
    const area = /** @type {HTMLTextAreaElement} */ (h("textarea", { name: "description", rows: 3 }));
    // As a child of the element, an invisible character would turn into its escape.
    area.value = key.description;
    openAction(visit, {
      name: "keys/set-description",
      title: `Edit the description: ${nameOf(key)}`,
      label: "Save",
      body: field("Description", area),
      parameters: ({ description }) => ({ key: key.id, description }),
      done: "The description is saved.",
    });
  };
  return isEditable(key) && button("Edit the description", edit);
}

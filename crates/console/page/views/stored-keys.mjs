// The stored keys on the page of their parent.

import { call } from "../server.mjs";
import { h } from "../ui/dom.mjs";
import { count, utc } from "../ui/format.mjs";
import { panel } from "../ui/panel.mjs";
import { badge, card, foldedTable, mono, notes, notice } from "../ui/widgets.mjs";

/** @import { Key } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */

/**
 * The keys whose card has loaded. A second listing of any other key might log a second denial.
 * @type {WeakSet<Key>}
 */
const listed = new WeakSet();

/** @param {Key} key */
function canBeParent(key) {
  return key.spec === "SYMMETRIC_DEFAULT" && !key.id.startsWith("mrk-");
}

/**
 * What the deletion of a key takes along.
 * @param {Visit} visit
 * @param {Key} key
 */
export function storedKeysLoss(visit, key) {
  if (!canBeParent(key)) return null;
  const uncounted = h("p", {}, "Any stored keys are deleted with the key.");
  if (!listed.has(key)) return uncounted;
  call("keys/stored", { key: key.id }, { signal: visit.signal }).then(
    ({ items, has_more }) => {
      const lost = `${has_more ? "at least " : ""}${count(items.length, "stored key")}`;
      if (items.length > 0) uncounted.replaceWith(notice("warn", `The key will be deleted with ${lost}`));
      else if (!has_more) uncounted.remove();
    },
    // The sentence without a number stays.
    () => {},
  );
  return uncounted;
}

/**
 * Nothing for a key that cannot be a parent.
 * @param {Visit} visit
 * @param {Key} key
 */
export function storedKeysCard(visit, key) {
  if (!canBeParent(key)) return null;
  const body = panel(visit, async (options) => {
    const { items, has_more } = await call("keys/stored", { key: key.id }, options);
    listed.add(key);
    return [
      foldedTable(
        items,
        {
          Id: (stored) => [mono(stored.id), stored.external_id && h("p.note", {}, mono(stored.external_id))],
          Name: (stored) => stored.name,
          Type: (stored) => stored.type,
          State: (stored) => badge(stored.state),
          Created: (stored) => utc(stored.created_ms),
          "Last read": (stored) => utc(stored.last_read_ms) || "not recorded",
        },
        has_more ? "The first page has only destroyed stored keys." : "No client keeps a data key under this key.",
      ),
      notes(
        has_more && "The list is incomplete; `conclave stored-key list KEY` shows all.",
        items.length > 0 && "While this key is disabled, no client can read them. They are deleted with the key.",
      ),
    ];
  });
  return card("Stored keys", body);
}

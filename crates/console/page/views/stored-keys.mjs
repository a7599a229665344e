// The stored keys on the page of their parent.

import { call } from "../server.mjs";
import { utc } from "../ui/format.mjs";
import { panel } from "../ui/panel.mjs";
import { badge, card, foldedTable, mono, notes } from "../ui/widgets.mjs";

/** @import { Key } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */

/**
 * Nothing for a key that cannot be a parent.
 * @param {Visit} visit
 * @param {Key} key
 */
export function storedKeysCard(visit, key) {
  if (key.spec !== "SYMMETRIC_DEFAULT" || key.id.startsWith("mrk-")) return null;
  const body = panel(visit, async (options) => {
    const { items, has_more } = await call("keys/stored", { key: key.id }, options);
    return [
      foldedTable(
        items,
        {
          Id: (stored) => mono(stored.id),
          Name: (stored) => stored.name,
          Type: (stored) => stored.type,
          State: (stored) => badge(stored.state),
          Created: (stored) => utc(stored.created_ms),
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

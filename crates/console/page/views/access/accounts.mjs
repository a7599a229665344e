// The further accounts of the domain.

import { isFurtherAccount } from "../../health.mjs";
import { call } from "../../server.mjs";
import { h } from "../../ui/dom.mjs";
import { day, number } from "../../ui/format.mjs";
import { pager } from "../../ui/panel.mjs";
import { badge, commandOnly, mono, notes, table } from "../../ui/widgets.mjs";

/**
 * @param {import("../../ui/visit.mjs").Visit} visit
 * @param {import("../../server.mjs").CallOptions} options
 * @param {string} marker
 */
export async function accounts(visit, options, marker) {
  if (await isFurtherAccount(visit)) return notes("Only the first account sees the other accounts.");
  const { items, next } = await call("accounts", { marker }, options);
  return [
    table(
      items.toSorted((a, b) => a.name.localeCompare(b.name)),
      {
        Account: (it) => [h("strong", {}, it.name), it.suspended_ms > 0 && [" ", badge("suspended", "warn")]],
        Id: (it) => mono(it.id),
        Keys: (it) => [
          `${number(it.keys)} of ${number(it.keys_max)} `,
          it.keys >= it.keys_max && badge("full", "warn"),
        ],
        Principals: (it) => number(it.principals),
        Created: (it) => h("time", {}, day(it.created_ms)),
      },
      "The domain has only its first account.",
    ),
    pager(visit, next),
    notes("Each team manages its own keys, roles and principals, which the first account does not see."),
    commandOnly(
      "The console does not create or remove accounts, change their quotas, or add operators.",
      "conclave account --help",
    ),
  ];
}

// The further accounts of the domain.

import { isFurtherAccount } from "../../health.mjs";
import { call } from "../../server.mjs";
import { h } from "../../ui/dom.mjs";
import { day, number } from "../../ui/format.mjs";
import { pager } from "../../ui/panel.mjs";
import { badge, commandOnly, link, mono, notes, table } from "../../ui/widgets.mjs";
import { timeFromNow, toneOfRow } from "../calendar/rows.mjs";

/**
 * @param {import("../../ui/visit.mjs").Visit} visit
 * @param {import("../../server.mjs").CallOptions} options
 * @param {string} marker
 */
export async function accounts(visit, options, marker) {
  if (await isFurtherAccount(visit)) return notes("Only the first account sees the other accounts.");
  const { items, next } = await call("accounts", { marker }, options);
  const rows = items.length ? (await call("calendar", {}, options)).calendar.rows : [];
  const ofTeams = rows.filter(({ kind }) => kind === "account-people" || kind === "account-locked-out");
  const rowByName = new Map(ofTeams.map((row) => [row.subject, row]));
  return [
    table(
      items.toSorted((a, b) => a.name.localeCompare(b.name)),
      {
        Account: (it) => [h("strong", {}, it.name), it.suspended_ms > 0 && [" ", badge("suspended", "warn")]],
        People: (it) => peopleCell(rowByName.get(it.name)),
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
    notes("Each team manages its own keys, roles and principals. It needs an operator and a second person for that."),
    commandOnly(
      "The console does not create or remove accounts, change their quotas, or add operators.",
      "conclave account --help",
    ),
  ];
}

/** @param {import("../../calls.d.ts").CalendarRow | undefined} row is absent if the end of a certificate is unknown */
function peopleCell(row) {
  if (!row) return h("span.muted", {}, "unknown");
  const { kind, end_ms, is_due, has_ended } = row;
  if (!is_due) return [badge("two or more", "good"), notes(`until ${day(end_ms ?? 0)}`)];
  const shortage = has_ended ? "fewer than two" : `fewer than two ${timeFromNow(end_ms ?? 0)}`;
  return [
    badge(kind === "account-locked-out" ? "nobody left" : shortage, toneOfRow(row)),
    h("p.note", {}, end_ms && `${has_ended ? "since" : "from"} ${day(end_ms)} · `, link("Next step", "calendar")),
  ];
}

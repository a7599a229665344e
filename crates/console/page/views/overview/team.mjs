// What a team looks for first: the approvals that wait, its people and services, and its recent denials.

import { isFurtherAccount } from "../../health.mjs";
import { call } from "../../server.mjs";
import { h, replace } from "../../ui/dom.mjs";
import { utc } from "../../ui/format.mjs";
import { panel } from "../../ui/panel.mjs";
import { card, chips, foldedTable, link, notes } from "../../ui/widgets.mjs";
import { principalCell, signInCell, urgency } from "../access/credentials.mjs";
import { serviceList } from "../access/service.mjs";
import { approvals } from "../approvals.mjs";
import { readKeyNames, resourceLink } from "../audit/key-names.mjs";

const DENIALS = { outcome: "denied", since: "7d" };
const SERVICES_BATCH = 6;

/**
 * Loads once, because each call is audited. Stays empty in the first account.
 * @param {import("../../ui/visit.mjs").Visit} visit
 */
export function teamCards(visit) {
  const element = h("div", { hidden: true });
  void isFurtherAccount(visit).then((isTeam) => {
    if (!isTeam) return;
    const cards = panel(visit, async (options) => {
      const { people, services, may_read_audit } = await call("team", {}, options);
      return [
        card(
          "Waiting approvals",
          panel(visit, (options) => approvals(visit, options)),
        ),
        card("People", people ? peopleTable(people) : notes("Only operators and auditors see the people.")),
        card(
          "Services",
          services ? serviceList(services, SERVICES_BATCH) : notes("Only operators and auditors see the services."),
        ),
        card(
          "Recent denials",
          may_read_audit ? panel(visit, denials) : notes("Only auditors see the denials."),
          may_read_audit && link("All denials", "audit", DENIALS),
        ),
      ];
    });
    replace(element, cards);
    element.hidden = false;
  });
  return element;
}

/** @param {import("../../calls.d.ts").Principal[]} people */
function peopleTable(people) {
  return foldedTable(
    people.toSorted((a, b) => urgency(b.sign_in) - urgency(a.sign_in)),
    { Name: principalCell, "Sign-in": (it) => signInCell(it.sign_in), Roles: (it) => chips(it.roles) },
    "Your account has no operator and no marked person.",
  );
}

/** @param {import("../../server.mjs").CallOptions} options */
async function denials(options) {
  const page = await call("audit/list", DENIALS, options);
  const names = await readKeyNames(page.items, options);
  return [
    foldedTable(
      page.items,
      {
        "Time (UTC)": (entry) => link(h("time", {}, utc(entry.time_ms)), "audit/entry", { index: String(entry.index) }),
        Caller: (entry) => h("div.wrap", {}, entry.principal),
        Action: (entry) => [
          entry.action,
          notes(entry.parameters.some(({ name }) => name === "OpenedApproval") && "has asked for an approval"),
        ],
        Resources: (entry) => entry.resources.map((it) => h("div.wrap", {}, resourceLink(names, it, entry))),
      },
      "No request of your account, or for its keys, was denied in the last seven days.",
    ),
    notes(
      page.next && "These are only the newest.",
      page.archived > 0 && "Archived entries were not searched.",
      ...page.notes,
    ),
  ];
}

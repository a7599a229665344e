// The requests that wait for approval.

import { call } from "../server.mjs";
import { openAction } from "../ui/action.mjs";
import { h, replace } from "../ui/dom.mjs";
import { count, utc } from "../ui/format.mjs";
import { panel } from "../ui/panel.mjs";
import { badge, button, chips, facts, link, mono, notes, notice, pairs, table } from "../ui/widgets.mjs";
import { nameOf, readKeyNames } from "./audit/key-names.mjs";

/** @import { Approval } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */
/** @import { KeyNames } from "./audit/key-names.mjs" */

/**
 * @param {Visit} visit
 * @param {import("../server.mjs").CallOptions} options
 */
export async function approvals(visit, options) {
  const { session } = visit;
  if (session.is_team) {
    return notes(
      "An approval is a signature by your own certificate, which a team console never holds. Run `conclave console` or `conclave approval list` on your own machine.",
    );
  }
  const requests = await call("approvals/list", {}, options);
  const names = await readKeyNames(requests, options);
  return [
    table(
      requests,
      {
        Requester: (it) => [h("strong", {}, it.requester), h("p.note", {}, `Account ${it.account}`)],
        Action: (it) => [it.action, resourcesOf(it).map((resource) => h("p.note", {}, mono(nameOf(names, resource))))],
        Approvals: (it) =>
          h(
            "div.row",
            {},
            badge(`${it.approved_by.length} of ${it.needed}`, it.approved_by.length < it.needed ? "warn" : "good"),
            chips(it.approved_by),
          ),
        "Expires (UTC)": (it) => h("time", {}, utc(it.expires_ms)),
        Decision: (it) =>
          h(
            "div.row",
            {},
            mayApprove(visit, it) && button("Review", () => approve(visit, it, names), "primary"),
            it.requester === session.principal && resumeLink(it),
            button("Reject", () => reject(visit, it, names)),
          ),
      },
      "No request is waiting.",
    ),
    notes("You see your own requests, and those that you may approve."),
  ];
}

/**
 * Tells a person of the requests that wait for them. Asks only once, because the listing is audited.
 * @param {Visit} visit
 */
export function waitingNotice(visit) {
  if (visit.session.is_team) return null;
  const element = h("div", { "aria-busy": "true" });
  // The view reports a failure of the cluster, and the tab Approvals any other.
  const listing = call("approvals/open", {}, { signal: visit.signal }).catch(() => []);
  void listing.then((requests) => {
    const waiting = requests.filter((it) => it.approved_by.length < it.needed && mayApprove(visit, it));
    const review = link("Go to the approvals", "access", { tab: "approvals" });
    const title = `Waiting for you: ${count(waiting.length, "request")}`;
    if (waiting.length) replace(element, notice("info", title, review));
    element.ariaBusy = null;
  });
  return element;
}

/**
 * @param {Visit} visit
 * @param {Approval} request
 */
function mayApprove({ session }, request) {
  return ![request.requester, ...request.approved_by].includes(session.principal);
}

/**
 * A statement names a resource once for each right that the request needs.
 * @param {Approval} request
 */
function resourcesOf(request) {
  return [...new Set(request.resources)];
}

/**
 * Leads to the page that repeats a request for a token or a trust, if the console has one.
 * @param {Approval} request
 */
function resumeLink({ token, trust }) {
  if (trust) return link("Continue", "access/service", trust);
  if (token?.replace) return link("Continue", "access/principal", { name: token.name });
  return token && `${token.roles}` === token.name && link("Continue", "access/service", { name: token.name });
}

/**
 * A token's statement has only the names of its roles. A change of one of them voids the approval.
 * @param {Visit} visit
 * @param {string[]} roles
 */
function rolePolicies(visit, roles) {
  return panel(visit, async (options) => {
    try {
      const policies = await call("roles/policies", { roles }, options);
      return policies.map(({ name, value }) => [h("h3", {}, `Policy ${name}`), h("pre", { tabindex: 0 }, value)]);
    } catch (error) {
      if (!(error instanceof Error) || error.name !== "AccessDeniedException") throw error;
      return notes("You may not read what these roles allow. An operator or an auditor can tell you.");
    }
  });
}

/**
 * Shows what the signature covers, and what follows from it.
 * @param {Approval} request
 * @param {KeyNames} names
 */
function statement(request, names) {
  return [
    // The dialog opens here, and not at the field below a long policy.
    h(
      "div",
      { tabindex: -1, autofocus: true },
      facts({
        Requester: request.requester,
        Account: request.account,
        Action: request.action,
        Resources: chips(resourcesOf(request)),
        "Aliases now": chips(resourcesOf(request).flatMap((arn) => names.known.get(arn)?.aliases ?? [])),
        // An approver who could copy a fingerprint would not ask its owner.
        Parameters: pairs(request.parameters.filter(({ name }) => name !== "PersonKeySha256")),
        Context: pairs(request.encryption_context),
        Expires: `${utc(request.expires_ms)} UTC`,
      }),
    ),
    request.consequences.map((line) => h("p.note", {}, line)),
    request.documents.map(({ name, value }) => [h("h3", {}, `Document of ${name}`), h("pre.whole", {}, value)]),
  ];
}

/**
 * @param {Visit} visit
 * @param {Approval} request
 * @param {KeyNames} names
 */
function approve(visit, request, names) {
  openAction(visit, {
    name: "approvals/approve",
    title: "Approve this request",
    label: "Sign and approve",
    phrase: `approve ${request.id.slice(0, 8)}`,
    body: [statement(request, names), request.token && rolePolicies(visit, request.token.roles)],
    parameters: () => ({ id: request.id, digest: request.digest }),
    done: `Approved. After the last approval, ${request.requester} repeats the request.`,
  });
}

/**
 * @param {Visit} visit
 * @param {Approval} request
 * @param {KeyNames} names
 */
function reject(visit, request, names) {
  openAction(visit, {
    name: "approvals/reject",
    title: "Reject this request",
    label: "Reject",
    body: statement(request, names),
    parameters: () => ({ id: request.id }),
    done: "The request is rejected.",
  });
}

// The requests that wait for approval.

import { call } from "../server.mjs";
import { openAction } from "../ui/action.mjs";
import { h } from "../ui/dom.mjs";
import { shortResource, utc } from "../ui/format.mjs";
import { badge, button, chips, facts, mono, notes, pairs, table } from "../ui/widgets.mjs";

/** @import { Approval } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */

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
  const mayApprove = (/** @type {Approval} */ request) =>
    ![request.requester, ...request.approved_by].includes(session.principal);
  return [
    table(
      await call("approvals/list", {}, options),
      {
        Requester: (it) => h("strong", {}, it.requester),
        Action: (it) => [it.action, it.resources.map((resource) => h("p.note", {}, mono(shortResource(resource))))],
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
            mayApprove(it) && button("Review", () => approve(visit, it), "primary"),
            button("Reject", () => reject(visit, it)),
          ),
      },
      "No request is waiting.",
    ),
    notes("You see your own requests, and those that you may approve."),
  ];
}

/**
 * Shows what the signature covers, and what follows from it.
 * @param {Approval} request
 */
function statement(request) {
  return [
    // The dialog opens here, and not at the field below a long policy.
    h(
      "div",
      { tabindex: -1, autofocus: true },
      facts({
        Requester: request.requester,
        Action: request.action,
        Resources: chips(request.resources),
        Parameters: pairs(request.parameters),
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
 */
function approve(visit, request) {
  openAction(visit, {
    name: "approvals/approve",
    title: "Approve this request",
    label: "Sign and approve",
    phrase: `approve ${request.id.slice(0, 8)}`,
    body: statement(request),
    parameters: () => ({ id: request.id, digest: request.digest }),
    done: `Approved. After the last approval, ${request.requester} repeats the request.`,
  });
}

/**
 * @param {Visit} visit
 * @param {Approval} request
 */
function reject(visit, request) {
  openAction(visit, {
    name: "approvals/reject",
    title: "Reject this request",
    label: "Reject",
    body: statement(request),
    parameters: () => ({ id: request.id }),
    done: "The request is rejected.",
  });
}

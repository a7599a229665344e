// The requests that wait for approval.

import { call } from "../server.mjs";
import { openDialog } from "../ui/dialog.mjs";
import { h } from "../ui/dom.mjs";
import { shortResource, utc } from "../ui/format.mjs";
import { go } from "../ui/visit.mjs";
import { badge, button, chips, facts, mono, notes, pairs, table } from "../ui/widgets.mjs";

/** @import { Approval } from "../calls.d.ts" */

/**
 * @param {import("../ui/visit.mjs").Visit} visit
 * @param {import("../server.mjs").CallOptions} options
 */
export async function approvals({ session }, options) {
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
            mayApprove(it) && button("Review", () => approve(it), "primary"),
            button("Reject", () => reject(it)),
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

/** @param {Approval} request */
function approve(request) {
  openDialog({
    title: "Approve this request",
    action: "Sign and approve",
    phrase: `approve ${request.id.slice(0, 8)}`,
    body: statement(request),
    async submit({ confirm }) {
      await call("approvals/approve", { id: request.id, digest: request.digest, confirm });
      go();
      return `Approved. After the last approval, ${request.requester} repeats the request.`;
    },
  });
}

/** @param {Approval} request */
function reject(request) {
  openDialog({
    title: "Reject this request",
    action: "Reject",
    body: statement(request),
    async submit() {
      await call("approvals/reject", { id: request.id });
      go();
      return "The request is rejected.";
    },
  });
}

// The buttons that give and take access. Several pages share them.

import { openAction } from "../../ui/action.mjs";
import { openDialog } from "../../ui/dialog.mjs";
import { download, h } from "../../ui/dom.mjs";
import { count, utc } from "../../ui/format.mjs";
import { go } from "../../ui/visit.mjs";
import { button, chips, commandOnly, facts, field, input, mono, notice, pairs } from "../../ui/widgets.mjs";

/** @import { Certificate, Results, TokenTerms, Trust } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

// As on the command line, so that an approval serves either.
export const TOKEN_SECONDS = 3600;

/**
 * The token goes from the response straight into a download, and is kept nowhere.
 * @param {Visit} visit
 * @param {TokenTerms} terms
 * @param {string} label
 */
export function tokenButton(visit, terms, label) {
  const { name, roles, replace } = terms;
  const ask = () =>
    openAction(visit, {
      name: "certificates/token",
      title: `Enrolment token for ${name}`,
      label: "Create and download",
      phrase: replace ? `replace ${name}` : undefined,
      body: [
        facts({ Principal: name, Roles: chips(roles) }),
        h("p", {}, `Whoever uses the file first can act as ${name}. You can download it only once, so keep it secret.`),
        replace && h("p", {}, "Its use revokes all other certificates of the principal, and deletes its access keys."),
      ],
      parameters: () => terms,
      waiting: "The request waits for approval.",
      done({ file, not_after_ms }) {
        download(`${name}.token`, file);
        go();
        return `${name}.token is downloaded, and works until ${utc(not_after_ms)} UTC.`;
      },
    });
  return button(label, ask, replace ? "normal" : "primary");
}

/**
 * @param {Visit} visit
 * @param {Certificate} certificate or an open token
 * @param {string[]} hasLetIn
 */
export function revokeButton(visit, certificate, hasLetIn = []) {
  const { name, serial } = certificate;
  const label = certificate.token ? "Withdraw" : "Revoke";
  const ask = () =>
    openAction(visit, {
      name: "certificates/revoke",
      title: `${label} ${certificate.token ? "a token" : "a certificate"} of ${name}`,
      label,
      phrase: `revoke ${serial.slice(0, 8)}`,
      body: [
        h("p", {}, "It stops on all nodes at once, with every certificate that came from it. This cannot be undone."),
        h("p.note", {}, mono(serial)),
        name === visit.session.principal && notice("warn", "This is your own name", "You may lock yourself out."),
        letInNotice(name, hasLetIn),
        field("Reason, for the audit log", input("reason", { maxlength: 256 })),
      ],
      parameters: ({ reason }) => ({ name, serial, reason }),
      done(revoked) {
        go();
        showRemains(revoked);
        return `Revoked: ${count(revoked.revoked_serials.length, "serial")}.`;
      },
    });
  return button(label, ask, "danger");
}

/** @param {Results["certificates/revoke"]} revoked */
function showRemains({ deleted_access_keys, older_access_keys, unconfirmed_nodes }) {
  if (![deleted_access_keys, older_access_keys, unconfirmed_nodes].some((list) => list.length)) return;
  openDialog({
    title: "The certificate is revoked",
    body: [
      facts({ "Deleted access keys": chips(deleted_access_keys) }),
      older_access_keys.length > 0 &&
        notice(
          "warn",
          "These older access keys still work",
          chips(older_access_keys),
          commandOnly("They may have been made with this certificate.", "conclave access-key delete ID"),
        ),
      unconfirmed_nodes.length > 0 &&
        notice(
          "warn",
          `Not confirmed by ${unconfirmed_nodes.join(", ")}`,
          "Such a node serves no key, but may answer status requests until it catches up.",
        ),
    ],
  });
}

/**
 * @param {string} name
 * @param {string[]} hasLetIn
 */
function letInNotice(name, hasLetIn) {
  return (
    hasLetIn.length > 0 &&
    notice(
      "warn",
      `${name} has enrolled or approved these principals, which keep working`,
      chips(hasLetIn),
      h("p", {}, "Remove each one whose holder you do not know."),
    )
  );
}

/**
 * @param {Visit} visit
 * @param {string} name
 * @param {string[]} hasLetIn
 */
export function removeButton(visit, name, hasLetIn) {
  const ask = () =>
    openAction(visit, {
      name: "principals/remove",
      title: `Remove ${name}`,
      label: "Remove",
      phrase: `remove ${name}`,
      body: [
        h("p", {}, "All its certificates and access keys stop at once, on all nodes. The name stays taken."),
        letInNotice(name, hasLetIn),
      ],
      parameters: () => ({ name }),
      done: "The principal is removed.",
    });
  return button("Remove the principal", ask, "danger");
}

/**
 * Gives a principal a role that it lacks, or takes one that it holds.
 * @param {Visit} visit
 * @param {{ name: string, roles: string[] }} principal
 * @param {string} role
 */
export function roleButton(visit, { name, roles: stored }, role) {
  const isHeld = stored.includes(role);
  const roles = isHeld ? stored.filter((held) => held !== role) : [...stored, role];
  const label = isHeld ? `Take away the role ${role}` : `Give it the role ${role}`;
  const ask = () =>
    openAction(visit, {
      name: "principals/set-roles",
      title: `Change the roles of ${name}`,
      label: "Change the roles",
      phrase: `change ${name}`,
      body: [
        facts({ Now: chips(stored) || "none", Afterwards: chips(roles) || "none" }),
        h("p", {}, "The change applies to the next request. Grants and temporary roles stay."),
      ],
      parameters: () => ({ name, roles, stored }),
      done: "The roles are changed.",
    });
  return button(label, ask, isHeld ? "danger" : "primary");
}

/**
 * @param {Visit} visit
 * @param {string} role
 * @param {Trust} trust
 * @param {Trust[]} all of the role
 */
export function distrustButton(visit, role, trust, all) {
  const { issuer, subject, claims } = trust;
  const others = all.filter((it) => it !== trust && it.issuer === issuer && it.subject === subject);
  const ask = () =>
    openAction(visit, {
      name: "roles/distrust",
      title: `Remove a trust of ${role}`,
      label: "Remove the trust",
      phrase: `distrust ${role}`,
      body: [
        facts({ Issuer: issuer, Subject: mono(subject), Claims: pairs(claims) }),
        claims.length === 0 &&
          others.length > 0 &&
          notice(
            "warn",
            "The subject's trusts with these claims are removed too",
            others.map((it) => h("p", {}, pairs(it.claims))),
          ),
        h("p", {}, "Its credentials end at once, but another trust can still cover the subject."),
        h("p", {}, "Only the share holders can add the trust again."),
      ],
      parameters: () => ({
        role,
        issuer,
        subject,
        claims: Object.fromEntries(claims.map((it) => [it.name, it.value])),
      }),
      done: "The trust is removed.",
    });
  return button("Remove", ask, "danger");
}

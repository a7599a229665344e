// Links from the statements in a decision to their policies.

import { link } from "../../ui/widgets.mjs";
import { openableKey } from "./key-names.mjs";

/** @import { Entry, Session } from "../../calls.d.ts" */
/** @import { Child } from "../../ui/dom.mjs" */

/**
 * @typedef {object} Reader what the person can open
 * @property {Session} session
 * @property {boolean} isFurtherAccount
 * @property {import("./key-names.mjs").KeyNames} names
 */

// `key-policy#SID` or `role:ROLE/POLICY#SID`, as in `decided_by`. A Sid may have spaces, so the link ends with the
// clause. The access settings appear as the role `*`, which has no page.
const STATEMENT = /(?:key-policy|role:([\w+=.@-]+)\/([\w+=.@-]+))#([^\n,.]*)/g;

/**
 * Returns `text` with a link for each statement whose policy is in the person's account.
 * @param {Reader} reader
 * @param {Entry} entry
 * @param {string} text
 * @param {string} resource the resource of the check. Empty if it is not known
 * @returns {Child[]}
 */
export function linkStatements({ session, isFurtherAccount, names }, entry, text, resource) {
  const key = openableKey(names, resource);
  // Roles of different accounts can have the same name. A further account never sees the roles of another.
  const hasOwnRoles = isFurtherAccount || !entry.parameters.some((pair) => pair.name === "CallerAccount");
  /** @type {Child[]} */
  const parts = [];
  let end = 0;
  for (const found of text.matchAll(STATEMENT)) {
    const [name, role, policy, statement] = found;
    if (role ? !hasOwnRoles : !key) continue;
    const built_in = session.built_in_roles.includes(role) ? "yes" : "";
    parts.push(
      text.slice(end, found.index),
      role
        ? link(name, "access/policy", { role, policy, built_in, statement })
        : link(name, "keys/policy", { key: key ?? "", statement }),
    );
    end = found.index + name.length;
  }
  return [parts, text.slice(end)];
}

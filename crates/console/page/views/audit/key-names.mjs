// The aliases of the keys in audit entries. A page asks once, for all its keys.

import { call } from "../../server.mjs";
import { h } from "../../ui/dom.mjs";
import { aliasList, shortResource } from "../../ui/format.mjs";
import { link, mono } from "../../ui/widgets.mjs";

/** @import { Entry } from "../../calls.d.ts" */

/**
 * @typedef {object} KeyNames
 * @property {Map<string, { id: string, aliases: string[] }>} known the keys of the person's account, by ARN
 * @property {boolean} isComplete whether a key outside `known` is destroyed, or belongs to another account
 * @property {string | null} note
 */

// The limit of the nodes.
const KEYS_MAX = 100;
const PRESENT = "Keys appear under their present aliases, which may be newer than an entry.";
const NO_RIGHT = "Keys appear by id, because you may not list keys and aliases.";

// A denial is audited, so asking again would add a row to the denials with each look at them.
let wasDenied = false;

/** @param {string} resource */
export function isKeyArn(resource) {
  return /^arn:aws:kms:[^:]*:\d+:key\//.test(resource);
}

/**
 * Never fails, because the entries are readable without aliases.
 * @param {{ resources: string[], checks?: Entry["checks"] }[]} entries or approval requests
 * @param {import("../../server.mjs").CallOptions} options
 * @returns {Promise<KeyNames>}
 */
export async function readKeyNames(entries, options) {
  const resources = entries.flatMap((entry) => [
    ...entry.resources,
    ...(entry.checks ?? []).map((check) => check.resource),
  ]);
  const arns = [...new Set(resources.filter(isKeyArn))];
  const unknown = (/** @type {string | null} */ note) => ({ known: new Map(), isComplete: false, note });
  if (arns.length === 0) return unknown(null);
  if (wasDenied) return unknown(NO_RIGHT);
  try {
    const { keys, are_hidden, is_cut } = await call("audit/aliases", { arns: arns.slice(0, KEYS_MAX) }, options);
    const isComplete = arns.length <= KEYS_MAX && !is_cut;
    const note = isComplete ? PRESENT : `${PRESENT} This page has too many keys to name them all.`;
    return { known: new Map(Object.entries(keys)), isComplete, note: are_hidden ? NO_RIGHT : note };
  } catch (error) {
    const { name, message } = /** @type {Error} */ (error);
    wasDenied = name === "AccessDeniedException";
    return unknown(wasDenied ? NO_RIGHT : `Keys appear by id: ${message}`);
  }
}

/**
 * The aliases of a key, or else the short form of the resource.
 * @param {KeyNames} names
 * @param {string} resource
 * @param {string[]} beside the resources that appear next to this one, whose names are left out
 */
export function nameOf(names, resource, beside = []) {
  const shown = beside.map(shortResource);
  const aliases = names.known.get(resource)?.aliases ?? [];
  return aliasList(aliases.filter((alias) => !shown.includes(alias))) || shortResource(resource);
}

/**
 * The name under which the person can open a key. Null for any other resource.
 * @param {KeyNames} names
 * @param {string} resource
 */
export function openableKey(names, resource) {
  return names.known.get(resource)?.id ?? (isKeyArn(resource) && !names.isComplete ? resource : null);
}

/**
 * @param {KeyNames} names
 * @param {string} resource
 * @param {Entry} entry which has the resource
 */
export function resourceLink(names, resource, entry) {
  // No listing has a destroyed key, so these entries lead to its page.
  const isEnd = ["DestroyKey", "EraseKey"].includes(entry.action) && isKeyArn(resource);
  const key = isEnd ? resource : openableKey(names, resource);
  const name = mono(nameOf(names, resource, entry.resources));
  return h("span", { title: resource }, key ? link(name, "keys/show", { key }) : name);
}

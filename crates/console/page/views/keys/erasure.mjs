// The end of a key: the date of its erasure, and the page that remains after its destruction.

import { isFurtherAccount } from "../../health.mjs";
import { call } from "../../server.mjs";
import { h } from "../../ui/dom.mjs";
import { utc } from "../../ui/format.mjs";
import { go } from "../../ui/visit.mjs";
import { card, chips, commandBlock, facts, link, notes, notice, prose } from "../../ui/widgets.mjs";
import { objectsCard } from "./key-store.mjs";

/** @import { ChangedKey, Erasure, Key, Tombstone } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

const NO_DATE = "The cluster erases keys only after an upgrade of all nodes and `conclave upgrade finalize`.";
const LATER = "Files keep copies until the erasure. After the destruction, this page shows its date.";
const STILL_HELD = "The nodes' files and the backups may still hold the key.";
const ERASED =
  "At that time, no file in the members' data directories, caches and backup repositories held the key. This " +
  "excludes copies that people made, freed disk blocks, and noncurrent versions in a bucket.";

/**
 * The deletions that this tab has scheduled, by ARN. Until the destruction, only their responses have the date.
 * @type {Map<string, ChangedKey>}
 */
const scheduled = new Map();

/**
 * Reloads the view after a deletion was scheduled.
 * @param {Key} key
 * @param {ChangedKey} change
 * @returns {string} the text for the toast
 */
export function finishScheduling(key, change) {
  scheduled.set(key.arn, change);
  go();
  return "The deletion is scheduled.";
}

/** @param {Key} key */
export function deletionNotice(key) {
  if (!key.deletion_ms) return null;
  const change = scheduled.get(key.arn);
  const date = utc(change?.erased_by_ms ?? null);
  const announced = date ? `It will be erased from the nodes' files and the backups by ${date} UTC.` : NO_DATE;
  const text = change?.deletion_ms === key.deletion_ms ? announced : LATER;
  return notice("bad", `This key will be destroyed at ${utc(key.deletion_ms)} UTC`, prose(text));
}

/**
 * The tombstone of a key that `keys/show` has failed to find. Throws that failure again if there is none.
 * @param {string} name
 * @param {unknown} failure
 * @param {import("../../server.mjs").CallOptions} options
 */
export async function findTombstone(name, failure, options) {
  const isMissing = (/** @type {unknown} */ error) => error instanceof Error && error.name === "NotFoundException";
  // A destroyed key has no alias.
  if (!isMissing(failure) || name.includes("alias/")) throw failure;
  try {
    return await call("keys/tombstone", { key: name }, options);
  } catch (error) {
    throw isMissing(error) ? failure : error;
  }
}

/**
 * @param {Visit} visit
 * @param {Tombstone} tombstone
 */
export async function tombstonePage(visit, tombstone) {
  const { arn, destroyed_ms, erasure, outside, unswept_members, obstacles } = tombstone;
  const details = facts({
    Destroyed: `${utc(destroyed_ms)} UTC`,
    "Not swept yet": chips(unswept_members),
    "Outside the cluster": outside.length > 0 ? outside.map((phrase) => h("p", {}, phrase)) : "unknown",
  });
  return [
    stateNotice(tombstone),
    obstacles.map((detail) => notice("warn", "An obstacle delays the erasure", prose(detail))),
    card("Erasure", details, link("Audit entries", "audit", { resource: arn })),
    objectsCard(tombstone.key_store_objects),
    erasure && receiptCard(arn, erasure, await isFurtherAccount(visit)),
  ];
}

/** @param {Tombstone} tombstone */
function stateNotice({ erasure, erased_by_ms }) {
  if (erasure) return notice("good", `This key was erased at ${utc(erasure.time_ms)} UTC`, ERASED);
  if (erased_by_ms) return notice("info", `This key is due to be erased by ${utc(erased_by_ms)} UTC`, STILL_HELD);
  return notice("warn", "The erasure of this key has no date", prose(`${STILL_HELD} ${NO_DATE}`));
}

/**
 * @param {string} arn
 * @param {Erasure} erasure
 * @param {boolean} isFurther
 */
function receiptCard(arn, { request_id, receipt_command }, isFurther) {
  const how = isFurther
    ? "Only an auditor of the first account can make it, with this command."
    : "An auditor makes it on the page of the audit entry, or with this command.";
  return card(
    "Receipt",
    [
      notes(`A receipt proves the erasure to others, and reveals no other entry. ${how}`),
      commandBlock(receipt_command, "The command for the receipt"),
    ],
    link("The entry of the erasure", "audit", { request_id, resource: arn }),
  );
}

// The versions of a key, and its automatic rotation.

import { call } from "../../server.mjs";
import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { day } from "../../ui/format.mjs";
import { panel } from "../../ui/panel.mjs";
import { badge, button, card, field, foldedTable, mono, notes, notice } from "../../ui/widgets.mjs";
import { isActive, nameOf, rotationInput, SYMMETRIC } from "./forms.mjs";

/** @import { KeyDetails, Results } from "../../calls.d.ts" */
/** @import { Visit } from "../../ui/visit.mjs" */

/** The period that the nodes choose if a request has none. */
const ROTATION_DAYS = 365;

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 */
export function versionsCard(visit, key) {
  if (key.spec !== SYMMETRIC) return card("Versions", h("p.empty", {}, "A key of this type has a single version."));
  /** @type {number | null | undefined} */
  let days;
  const list = panel(visit, async (options) => {
    const found = await call("keys/versions", { key: key.id }, options);
    days = found.period_days;
    return listVersions(found);
  });
  const hasSchedule = isActive(key) && key.origin !== "EXTERNAL" && !key.is_replica;
  return card("Versions", list, hasSchedule && button("Set the rotation", () => setRotation(visit, key, days)));
}

/** @param {Results["keys/versions"]} found */
function listVersions(found) {
  const words = (/** @type {string | null} */ name) => name?.toLowerCase().replaceAll("_", " ") ?? "";
  const next = found.next_ms ? `, next on ${day(found.next_ms)}` : "";
  return [
    foldedTable(
      found.versions.toReversed(),
      {
        Material: (version) => mono(version.id?.slice(0, 12) ?? ""),
        State: (version) => badge(words(version.state), version.state === "CURRENT" ? "good" : "plain"),
        Rotated: (version) => h("time", {}, day(version.rotated_ms ?? 0)),
        Cause: (version) => words(version.cause),
      },
      "The key has no material yet.",
    ),
    notes(found.period_days ? `Rotates every ${found.period_days} days${next}.` : "Automatic rotation is off."),
  ];
}

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 * @param {number | null | undefined} presentDays null without rotation, and undefined if unknown
 */
function setRotation(visit, key, presentDays) {
  openAction(visit, {
    name: "keys/set-rotation",
    title: `Set the rotation: ${nameOf(key)}`,
    label: "Save",
    body: [
      h("p", {}, "A new period begins now. An empty field turns automatic rotation off. Old data always decrypts."),
      presentDays === undefined && notice("warn", "The present period is unknown", "Saving replaces it."),
      field("Days between rotations", rotationInput(presentDays ?? ROTATION_DAYS)),
    ],
    parameters: ({ days }) => ({ key: key.id, days: days ? Number(days) : null }),
    done: "The rotation is saved.",
  });
}

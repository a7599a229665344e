// The page of one key.

import { call } from "../server.mjs";
import { openAction } from "../ui/action.mjs";
import { barChart } from "../ui/chart.mjs";
import { h } from "../ui/dom.mjs";
import { count, DAY_MS, day, number, utc } from "../ui/format.mjs";
import { csvButton, loadButton, panel } from "../ui/panel.mjs";
import {
  badge,
  button,
  card,
  chips,
  facts,
  field,
  foldedTable,
  heading,
  input,
  link,
  mono,
  notes,
  notice,
  otherTasks,
  prose,
} from "../ui/widgets.mjs";
import { deletionNotice, findTombstone, finishScheduling, tombstonePage } from "./keys/erasure.mjs";
import { nameOf, SYMMETRIC } from "./keys/forms.mjs";
import { grantsCard } from "./keys/grants.mjs";
import { describeMaterial, objectsCard, unavailableNotice } from "./keys/key-store.mjs";
import { aliasesCard, descriptionButton, tagsCard } from "./keys/labels.mjs";
import { replicasCard } from "./keys/replicas.mjs";
import { versionsCard } from "./keys/versions.mjs";
import { storedKeysCard, storedKeysLoss } from "./stored-keys.mjs";

/** @import { Key, KeyDetails, Results } from "../calls.d.ts" */
/** @import { CallOptions } from "../server.mjs" */
/** @import { Visit } from "../ui/visit.mjs" */

const USE_DAYS = 30;
// A look at this page must not make a key seem used.
const METADATA_READ = /^(Describe|List|GetKey)/;
const WAITS_FOR_JOURNAL =
  "It becomes enabled by itself, once the key journal has saved it in the backup repository. If that takes long, " +
  "an operator of the first account finds the cause with `conclave backup journal status`.";
const USES = new Map([
  ["ENCRYPT_DECRYPT", "conclave encrypt KEY"],
  ["SIGN_VERIFY", "conclave key sign KEY"],
  ["GENERATE_VERIFY_MAC", "conclave key mac KEY"],
]);
const CHANGES = [
  {
    change: "rotate",
    label: "Rotate",
    states: ["Enabled", "Unavailable"],
    isDangerous: true,
    done: "The key is rotated.",
    effect: "New data gets a new version of the key, and old data still decrypts. A rotation cannot be undone.",
  },
  {
    change: "enable",
    label: "Enable",
    states: ["Disabled"],
    isDangerous: true,
    done: "The key is enabled.",
    effect: "Everybody with a right can use the key again. Find out first why the key was disabled.",
  },
  {
    change: "disable",
    label: "Disable",
    states: ["Enabled", "Creating", "Updating", "Unavailable"],
    isDangerous: true,
    done: "The key is disabled.",
    effect: "Every use of the key fails at once, on all nodes, until somebody enables the key.",
  },
  {
    change: "delete",
    label: "Schedule deletion",
    states: ["Enabled", "Creating", "Disabled", "PendingImport", "Unavailable"],
    isDangerous: true,
    done: finishScheduling,
    effect: "Every use of the key fails at once. After the waiting period, all data under the key is lost for good.",
  },
  {
    change: "keep",
    label: "Cancel deletion",
    states: ["PendingDeletion", "PendingReplicaDeletion"],
    isDangerous: false,
    done: "The deletion is cancelled.",
    effect: "The key is kept, and stays out of use until somebody enables the key.",
  },
];

/** @param {Visit} visit */
export function keyView(visit) {
  const name = visit.query.get("key") ?? "";
  const head = heading("Key", mono(name));
  const body = panel(visit, async (options) => {
    const key = await call("keys/show", { key: name }, options).catch((error) => findTombstone(name, error, options));
    if ("destroyed_ms" in key) {
      head.replaceWith(heading("Destroyed key", mono(key.arn)));
      return tombstonePage(visit, key);
    }
    head.replaceWith(heading(nameOf(key), mono(key.arn), changeButtons(visit, key)));
    const policy = panel(visit, async (inner) =>
      h("pre", { tabindex: 0 }, await call("policies/show", { key: key.id }, inner)),
    );
    return [
      deletionNotice(key),
      unavailableNotice(key),
      key.state === "Creating" && notice("warn", "This key cannot be used yet", prose(WAITS_FOR_JOURNAL)),
      h("div.columns", {}, card("Details", details(key), descriptionButton(visit, key)), versionsCard(visit, key)),
      h("div.columns", {}, aliasesCard(visit, key), tagsCard(visit, key)),
      objectsCard(key.key_store_objects),
      key.copies.length > 0 && replicasCard(visit, key),
      card("Use", usePanel(visit, key), link("Audit entries", "audit", { resource: key.id })),
      card(
        "Who can use this key",
        panel(visit, (inner) => rights(key, inner)),
        link("Give a service access", "access/give", { key: key.id }),
      ),
      grantsCard(visit, key),
      storedKeysCard(visit, key),
      card("Policy", policy, link("Edit the policy", "keys/policy", { key: key.id })),
      commandsOnly(key),
    ];
  });
  return [head, body];
}

/** @param {Key} key */
function details(key) {
  return facts({
    State: badge(key.state),
    Description: key.description,
    Type: mono(`${key.spec}, ${key.usage}`),
    Material: describeMaterial(key),
    Created: `${utc(key.created_ms)} UTC`,
    Replicas: key.copies.length === 0 && (key.key_store ? "None" : "None; the key never leaves this domain"),
    "Residency rules": chips(key.residency_rules),
  });
}

/** @param {Key} key */
function commandsOnly(key) {
  const isPair = key.spec !== SYMMETRIC && key.usage !== "GENERATE_VERIFY_MAC";
  // Only an SDK encrypts with a key pair, agrees on keys and encapsulates.
  const use = isPair && key.usage === "ENCRYPT_DECRYPT" ? undefined : USES.get(key.usage);
  return otherTasks({
    ...(use && { "Use the key": use }),
    ...(isPair && { "Export the public key": "conclave key public-key KEY" }),
    ...(key.origin === "EXTERNAL" && {
      "Import material, which never passes through a browser": "conclave key import KEY --in FILE",
      "Delete the imported material": "conclave key delete-material KEY",
    }),
    "Retire a grant": "conclave grant retire KEY --grant ID",
  });
}

/** @param {{ actions: string[] }} right */
function isOnlyAdministration(right) {
  return right.actions.every((action) => /CreateGrant|PutKeyPolicy/.test(action));
}

/**
 * @param {Key} key
 * @param {CallOptions} options
 */
async function rights(key, options) {
  const found = await call("keys/rights", { key: key.id }, options);
  const reachable = found.after_one_call.flatMap(({ principals, call: first, actions, through, conditions }) =>
    principals.map((principal) => ({
      principal,
      actions,
      access: `after calling ${first.action} ${first.object}`.trimEnd(),
      conditions: [...first.conditions.map((condition) => `${first.action}: ${condition}`), ...conditions],
      until_ms: null,
      through: [...first.through.map((source) => `${first.action}: ${source}`), ...through],
    })),
  );
  const all = [...found.rights, ...reachable];
  return [
    foldedTable(
      // Those who use the key come before those who can only change its rights.
      all.toSorted((a, b) => Number(isOnlyAdministration(a)) - Number(isOnlyAdministration(b))),
      {
        Principal: (right) => link(right.principal, "audit", { principal: right.principal, resource: key.id }),
        Actions: (right) => chips(right.actions),
        When: (right) => [
          badge(right.until_ms ? `until ${utc(right.until_ms)} UTC` : right.access),
          right.conditions.map((condition) => h("p.note", {}, condition)),
        ],
        Through: (right) => right.through.map((source) => h("p.source", {}, source)),
      },
      "Nobody can use this key.",
    ),
    notes(...found.notes),
    csvButton("rights", all, ["principal", "actions", "access", "conditions", "until_ms", "through"]),
  ];
}

/**
 * A busy key has millions of entries, so the page sums the newest, and the whole period on demand.
 * @param {Visit} visit
 * @param {Key} key
 */
function usePanel(visit, key) {
  const target = h("div");
  const since_ms = (Math.floor(Date.now() / DAY_MS) - USE_DAYS + 1) * DAY_MS;
  const sumAll = loadButton(visit, `Sum all ${USE_DAYS} days`, target, async (options) =>
    useSummary(await call("keys/use", { arn: key.arn, since_ms, all: true }, options), since_ms),
  );
  target.append(
    panel(visit, async (options) => {
      const use = await call("keys/use", { arn: key.arn, since_ms, all: false }, options);
      const gap = `The shaded days are incomplete: the sums begin at ${utc(use.cut_at_ms)} UTC.`;
      return [
        use.cut_at_ms &&
          notice(
            "info",
            `Only the newest ${count(use.entries, "request")} are summed`,
            h("div.heading", {}, gap, sumAll),
          ),
        useSummary(use, since_ms),
      ];
    }),
  );
  return target;
}

/**
 * @param {Results["keys/use"]} use
 * @param {number} sinceMs
 */
function useSummary(use, sinceMs) {
  const uses = use.rows.filter((row) => row.outcome !== "success" || !METADATA_READ.test(row.action));
  const bars = Array.from({ length: USE_DAYS }, (_, index) => {
    const startMs = sinceMs + index * DAY_MS;
    const date = day(startMs);
    /** @type {Record<string, number>} */
    const parts = {};
    for (const row of uses) {
      if (row.day === date) parts[row.outcome] = (parts[row.outcome] ?? 0) + row.count;
    }
    return { label: date.slice(5), parts, isIncomplete: startMs <= (use.cut_at_ms ?? 0) };
  });
  const groups = Map.groupBy(uses, (row) => JSON.stringify([row.principal, row.action, row.outcome]));
  const totals = [...groups.values()].map((rows) => ({
    ...rows[0],
    count: rows.reduce((sum, row) => sum + row.count, 0),
    repeats: rows.reduce((sum, row) => sum + row.repeats, 0),
  }));
  return [
    barChart("Requests by day (UTC)", bars),
    foldedTable(
      totals.sort((a, b) => Number(b.outcome === "denied") - Number(a.outcome === "denied") || b.count - a.count),
      {
        Principal: (row) => row.principal,
        Action: (row) => row.action,
        Outcome: (row) => badge(row.outcome),
        Requests: (row) => number(row.count),
        Repeats: (row) => number(row.repeats),
      },
      "No use in the summed period.",
    ),
    notes(...use.notes, "Only the CSV file has the successful reads of metadata."),
    csvButton(use.cut_at_ms ? "use-incomplete" : "use", use.rows, [
      "day",
      "principal",
      "action",
      "outcome",
      "count",
      "repeats",
    ]),
  ];
}

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 */
function changeButtons(visit, key) {
  const rotates = key.spec === SYMMETRIC && !key.is_replica;
  const possible = CHANGES.filter((it) => it.states.includes(key.state) && (it.change !== "rotate" || rotates));
  return possible.map(({ change, label, effect, done, isDangerous }) => {
    const ask = () =>
      openAction(visit, {
        name: "keys/change",
        title: `${label}: ${nameOf(key)}`,
        label,
        phrase: isDangerous ? `${change} ${key.id.slice(0, 8)}` : undefined,
        body: [
          h("p", {}, effect),
          change === "delete" && storedKeysLoss(visit, key),
          h("p.note", {}, mono(key.arn)),
          change === "delete" &&
            field(
              "Waiting period in days",
              input("days", { type: "number", min: 7, max: 30, value: 30, required: true }),
            ),
        ],
        parameters: ({ days }) => ({ key: key.id, change, days: days ? Number(days) : null }),
        done: typeof done === "string" ? done : (result) => done(key, result),
      });
    return button(label, ask, change === "delete" ? "danger" : "normal");
  });
}

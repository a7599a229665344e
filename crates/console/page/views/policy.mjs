// The editor for the policy of a key or of a role.

import { call } from "../server.mjs";
import { openAction } from "../ui/action.mjs";
import { h, replace } from "../ui/dom.mjs";
import { count, number, shortResource } from "../ui/format.mjs";
import { errorNotice, panel } from "../ui/panel.mjs";
import {
  badge,
  button,
  card,
  commandOnly,
  field,
  heading,
  link,
  mono,
  notes,
  notice,
  prose,
  select,
  table,
} from "../ui/widgets.mjs";

/** @import { Replay } from "../calls.d.ts" */
/** @import { Visit } from "../ui/visit.mjs" */
/** @typedef {{ key: string } | { role: string, policy: string }} Target */

const CHECK_DELAY_MS = 300;
const PERIODS = [
  ["90d", "The last 90 days"],
  ["7d", "The last 7 days"],
  ["1h", "The last hour"],
];

/** @param {Visit} visit */
export function policyView(visit) {
  const { key, role = "", policy = "", built_in, statement } = Object.fromEntries(visit.query);
  const target = key ? { key } : { role, policy };
  return [
    key
      ? heading("Key policy", link(mono(key), "keys/show", { key }))
      : heading(`Policy ${policy}`, link(`Role ${role}`, "access", { tab: "roles" })),
    panel(visit, async (options) => {
      const stored = await call("policies/show", target, options);
      if (built_in) return card("A built-in role cannot be changed", h("pre.whole", { tabindex: 0 }, stored));
      return [statement && statementCard(stored, statement, Boolean(key)), editor(visit, target, stored)];
    }),
  ];
}

/**
 * The statement that a decision has named.
 * @param {string} stored
 * @param {string} label the position of a statement without a Sid, or the Sid, of which a link may have only the start
 * @param {boolean} isOfKey
 */
function statementCard(stored, label, isOfKey) {
  /** @type {{ Sid?: string }[]} */
  const all = [JSON.parse(stored).Statement].flat();
  const exact = all.filter((it, index) => (it.Sid || String(index + 1)) === label);
  const found = exact.length > 0 ? exact : all.filter((it) => it.Sid?.startsWith(label));
  return card(`Statement ${label}`, [
    found.map((it) => h("pre", { tabindex: 0 }, JSON.stringify(it, null, 2))),
    found.length === 0 && notice("warn", "The policy has no such statement now"),
    commandOnly(
      "This is the present policy, and the audit log has the earlier ones.",
      isOfKey ? "conclave policy history KEY" : "conclave policy history --role ROLE",
    ),
  ]);
}

/**
 * @param {Visit} visit
 * @param {Target} target
 * @param {string} stored
 */
function editor(visit, target, stored) {
  const area = /** @type {HTMLTextAreaElement} */ (
    h("textarea", { rows: 22, spellcheck: "false", "aria-label": "Policy document" })
  );
  const [checks, effect, period] = [h("div"), h("div"), select("since", PERIODS)];
  let version = new AbortController();
  // The panels for a text end with the next edit, so a preview never stands beside another text.
  const untilEdit = () => ({ ...visit, signal: AbortSignal.any([visit.signal, version.signal]) });
  const showPreview = () => {
    replace(effect, preview(untilEdit(), { target, stored, text: area.value }, period.value));
    effect.scrollIntoView({ block: "nearest" });
  };
  const previewButton = button("Preview the effect", showPreview, "primary");
  const check = () =>
    replace(
      checks,
      panel(untilEdit(), async (options) => {
        const { error, warnings } = await call("policies/check", { target, text: area.value }, options);
        previewButton.disabled = error !== null || area.value === stored;
        if (error) return notice("bad", "The policy is invalid", error);
        return warnings.length
          ? warnings.map((warning) => notice("warn", "Warning", prose(warning)))
          : notice("good", "The policy is valid");
      }),
    );
  let timer = 0;
  area.oninput = () => {
    version.abort();
    version = new AbortController();
    previewButton.disabled = true;
    replace(effect);
    replace(checks);
    clearTimeout(timer);
    timer = setTimeout(check, CHECK_DELAY_MS);
  };
  area.value = stored;
  previewButton.disabled = true;
  check();
  const steps = [
    notes("The preview decides past requests again with the new policy. You can save after the preview."),
    field("Past requests", period),
    previewButton,
  ];
  return [
    h(
      "div.columns.wide-first",
      {},
      card("Document", area),
      h("div.stack", {}, card("Checks", checks), card("Before saving", steps)),
    ),
    effect,
  ];
}

/**
 * @param {Visit} visit
 * @param {{ target: Target, stored: string, text: string }} edit
 * @param {string} since
 */
function preview(visit, edit, since) {
  const { target, stored, text } = edit;
  const draft = { target, text };
  const changes = panel(visit, async (options) => {
    const { diff, warnings } = await call("policies/compare", draft, options);
    const lines = diff
      .trimEnd()
      .split("\n")
      .map((line) => h({ "+": "ins", "-": "del" }[line[0]] ?? "span", {}, line));
    return [
      h("pre.diff", { tabindex: 0 }, lines),
      warnings.map((warning) => notice("warn", "Warning", prose(warning))),
    ];
  });
  const outcome = panel(visit, async (options) => {
    const replay = await call("policies/replay", { draft, since }, options).catch(
      (/** @type {Error} */ error) => error,
    );
    const save = () =>
      openAction(visit, {
        name: "policies/save",
        title: "Save the policy",
        label: "Save",
        phrase: `save ${"key" in target ? target.key.slice(0, 8) : target.role}`,
        body: [verdict(replay), h("p", {}, "The policy applies to the next request, on all nodes.")],
        parameters: () => ({ draft, stored }),
        needsCertificate: "role" in target,
        done: "The policy is saved.",
      });
    return [
      verdict(replay),
      replay instanceof Error ? errorNotice(replay) : flips(replay),
      h("div.row.end", {}, button("Save the policy", save, "danger")),
    ];
  });
  return card("Effect", [changes, outcome]);
}

/** @param {Replay | Error} replay */
function verdict(replay) {
  if (replay instanceof Error) return notice("warn", "The effect on past requests is not known");
  const basis = `Decided again: ${count(replay.replayed, "request")}.`;
  if (replay.broken)
    return notice("bad", `The policy would deny ${count(replay.broken, "request")} that had succeeded`, basis);
  return notice(
    replay.unreadable_keys.length ? "warn" : "good",
    "The policy denies none of these successful requests",
    basis,
  );
}

/** @param {Replay} replay */
function flips(replay) {
  return [
    table(
      replay.flips,
      {
        "Would be": (flip) => badge(flip.allowed ? "allowed" : "denied"),
        Principal: (flip) => flip.principal,
        Action: (flip) => [flip.action, h("p.note", {}, mono(shortResource(flip.resource)))],
        Requests: (flip) => number(flip.requests),
        Why: (flip) => h("div.wrap", {}, flip.explanation || flip.decided_by.join(", ")),
      },
      "No decision changes.",
    ),
    notes(
      ...replay.warnings,
      ...replay.unreadable_keys.map((arn) => `You may not read ${arn}, so its requests are left out.`),
    ),
  ];
}

// The copies of a multi-region key.

import { call } from "../../server.mjs";
import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { panel } from "../../ui/panel.mjs";
import {
  badge,
  button,
  card,
  commandOnly,
  field,
  input,
  mono,
  notice,
  prose,
  select,
  table,
} from "../../ui/widgets.mjs";
import { goWithWarnings, nameOf, pairsInput, policyField, readPairs } from "./forms.mjs";

/** @import { KeyDetails } from "../../calls.d.ts" */
/** @import { CallOptions } from "../../server.mjs" */
/** @import { Visit } from "../../ui/visit.mjs" */

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 */
export function replicasCard(visit, key) {
  const copies = table(
    key.copies,
    {
      Domain: (copy) => copy.domain,
      Role: (copy) => (copy.is_primary ? badge("primary", "info") : badge("replica")),
      ARN: (copy) => h("div.wrap", {}, mono(copy.arn)),
    },
    "",
  );
  const isPrimary = !key.is_replica;
  const mayReplicate = isPrimary && ["Enabled", "PendingImport"].includes(key.state);
  const body = [
    copies,
    key.copy_notes.map((note) => notice("warn", "Note", prose(note))),
    isPrimary &&
      key.copies.length > 1 &&
      commandOnly("The console does not move the primary.", "conclave key set-primary KEY --to DOMAIN"),
    key.is_replica && [
      h("p.note", {}, "Further replicas and rotations begin in the domain of the primary."),
      commandOnly("The console does not replace a lost primary.", "conclave key promote KEY"),
    ],
  ];
  return card("Replicas", body, mayReplicate && button("Replicate", () => replicate(visit, key)));
}

/**
 * @param {Visit} visit
 * @param {KeyDetails} key
 */
function replicate(visit, key) {
  openAction(visit, {
    name: "keys/replicate",
    title: `Replicate: ${nameOf(key)}`,
    label: "Replicate",
    phrase: `replicate ${key.id.slice(0, 8)}`,
    hasRequestId: true,
    body: [
      h(
        "p",
        {},
        "The key material goes to the other domain, whose own people decide who uses or deletes the replica. ",
        "The replica gets none of this key's aliases, tags, grants and policy.",
      ),
      panel(visit, domainField),
      field("Description", input("description")),
      field("Tags", pairsInput("tags")),
      policyField(visit, "Without a policy, the roles of the other domain decide."),
    ],
    parameters({ tags, ...values }) {
      if (!values.to) throw new Error("Choose a linked domain.");
      return { ...values, key: key.id, tags: readPairs(tags) };
    },
    done: ({ state, warnings }) =>
      goWithWarnings(state === "Creating" ? "The replica is requested" : "The replica is created", warnings),
  });
}

/**
 * A domain that already has a copy stays in the list, because it may have lost that copy.
 * @param {CallOptions} options
 */
async function domainField(options) {
  // A person may replicate without the right to list the links.
  const links = await call("links", {}, options).catch(() => null);
  if (!links) return field("To", input("to", { required: true, placeholder: "The name of a linked domain" }));
  if (links.length === 0) return commandOnly("This domain has no link yet.", "conclave link add");
  const choices = links.map(({ name, regions, state }) => [name, `${name} (${[...regions, state].join(", ")})`]);
  const domains = select("to", [["", "Choose a linked domain"], ...choices]);
  domains.required = true;
  return field("To", domains);
}

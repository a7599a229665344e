// The list of keys, the search, and the creation of a key.

import { isFurtherAccount } from "../health.mjs";
import { call } from "../server.mjs";
import { openAction } from "../ui/action.mjs";
import { h } from "../ui/dom.mjs";
import { day } from "../ui/format.mjs";
import { csvButton, pager, panel } from "../ui/panel.mjs";
import { address, go } from "../ui/visit.mjs";
import { badge, button, field, form, heading, input, link, mono, notes, pairs, select, table } from "../ui/widgets.mjs";

const RSA = ["RSA_2048", "RSA_3072", "RSA_4096"];
const NIST = ["ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521"];
const USAGES = [
  { usage: "ENCRYPT_DECRYPT", label: "Encrypt and decrypt", specs: ["SYMMETRIC_DEFAULT", ...RSA] },
  {
    usage: "SIGN_VERIFY",
    label: "Sign and verify",
    specs: [...NIST, "ECC_NIST_EDWARDS25519", "ECC_SECG_P256K1", ...RSA, "ML_DSA_44", "ML_DSA_65", "ML_DSA_87"],
  },
  {
    usage: "GENERATE_VERIFY_MAC",
    label: "Generate and verify MACs",
    specs: ["HMAC_256", "HMAC_224", "HMAC_384", "HMAC_512"],
  },
  { usage: "KEY_AGREEMENT", label: "Agree on keys", specs: NIST },
  { usage: "ENCAPSULATE_DECAPSULATE", label: "Encapsulate keys", specs: ["ML_KEM_768", "ML_KEM_512", "ML_KEM_1024"] },
];
const SCOPES = [
  ["", "Aliases, or a whole id"],
  ["details", "Also descriptions, tags and states (slower)"],
];

/** @param {import("../ui/visit.mjs").Visit} visit */
export function keysView(visit) {
  const { search = "", scope = "", marker = "" } = Object.fromEntries(visit.query);
  const filters = form(
    "filters",
    (values) => go(address("keys", values)),
    field("Search", input("search", { type: "search", value: search, placeholder: "payments" })),
    field("Look in", select("scope", SCOPES, scope)),
    h("button", {}, "Find"),
  );
  const list = panel(visit, async (options) => {
    const { items, next, note } = await call("keys/list", { search, in_details: scope === "details", marker }, options);
    return [
      table(
        items,
        {
          Key: (key) => [
            link(key.aliases.join(", ") || mono(key.id), "keys/show", { key: key.id }),
            key.aliases.length > 0 && h("p.note", {}, mono(key.id)),
          ],
          State: (key) => badge(key.state || "no right to describe"),
          Type: (key) => mono(key.spec),
          Description: (key) => h("div.clamp", {}, key.description),
          Tags: (key) => pairs(key.tags),
          Created: (key) => h("time", {}, day(key.created_ms)),
        },
        search ? "No key on this page matches." : "The domain has no keys yet.",
      ),
      notes(note),
      pager(visit, next, csvButton("keys", items, ["id", "aliases", "state", "spec", "description", "tags"])),
    ];
  });
  return [
    heading(
      "Keys",
      "Find a key to see its use, its policy and who can use it.",
      button("Create key", () => createKey(visit), "primary"),
    ),
    h("section.card", {}, filters, list),
  ];
}

/** @param {import("../ui/visit.mjs").Visit} visit */
async function createKey(visit) {
  const mayReplicate = !(await isFurtherAccount(visit));
  const usages = select(
    "usage",
    USAGES.map(({ usage, label }) => [usage, label]),
  );
  const specs = select("spec", USAGES[0].specs);
  usages.onchange = () => specs.replaceChildren(...USAGES[usages.selectedIndex].specs.map((spec) => new Option(spec)));
  openAction(visit, {
    name: "keys/create",
    title: "Create a key",
    label: "Create",
    body: [
      field("Alias", input("alias", { placeholder: "payments" })),
      field("Description", input("description")),
      field("Purpose", usages),
      field("Type", specs),
      mayReplicate &&
        field(
          "Replicas",
          select("replicas", [
            ["", "Never leaves this domain"],
            ["allowed", "May have replicas in linked domains"],
          ]),
        ),
    ],
    parameters: ({ replicas, ...values }) => ({ ...values, multi_region: replicas === "allowed" }),
    done(key) {
      go(address("keys/show", { key: key.id }));
      return "The key is created.";
    },
  });
}

// The dialog that creates a key.

import { isFurtherAccount } from "../../health.mjs";
import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { nameField } from "../../ui/names.mjs";
import { address } from "../../ui/visit.mjs";
import { commandOnly, field, input, select } from "../../ui/widgets.mjs";
import { goWithWarnings, pairsInput, policyField, readPairs, rotationInput, SYMMETRIC } from "./forms.mjs";

const RSA = ["RSA_2048", "RSA_3072", "RSA_4096"];
const NIST = ["ECC_NIST_P256", "ECC_NIST_P384", "ECC_NIST_P521"];
const USAGES = [
  { usage: "ENCRYPT_DECRYPT", label: "Encrypt and decrypt", specs: [SYMMETRIC, ...RSA] },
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
const REPLICAS = [
  ["", "Never leaves this domain"],
  ["allowed", "Allowed in linked domains"],
];

/** @param {import("../../ui/visit.mjs").Visit} visit */
export function createKey(visit) {
  const usages = select(
    "usage",
    USAGES.map(({ usage, label }) => [usage, label]),
  );
  const specs = select("spec", USAGES[0].specs);
  const rotation = rotationInput(null);
  // A disabled field is no part of the form's values.
  const followType = () => {
    rotation.disabled = specs.value !== SYMMETRIC;
  };
  specs.onchange = followType;
  usages.onchange = () => {
    specs.replaceChildren(...USAGES[usages.selectedIndex].specs.map((spec) => new Option(spec)));
    followType();
  };
  // The dialog waits for no status, or a second click would open a second dialog.
  const lifeCycle = h("div.filters", {}, field("Days between rotations", rotation));
  void isFurtherAccount(visit).then((isFurther) => {
    if (!isFurther) lifeCycle.append(field("Replicas", select("replicas", REPLICAS)));
  });
  openAction(visit, {
    name: "keys/create",
    title: "Create a key",
    label: "Create",
    hasRequestId: true,
    body: [
      nameField("Alias", input("alias", { placeholder: "payments" }), "alias"),
      field("Description", input("description")),
      h("div.filters", {}, field("Purpose", usages), field("Type", specs)),
      lifeCycle,
      field("Tags", pairsInput("tags")),
      policyField(visit, "Without a policy, the roles decide. The key's page has an editor with a preview."),
      commandOnly("Material of your own never passes through a browser.", "conclave key create --external"),
    ],
    parameters: ({ replicas: choice, tags, days, ...values }) => ({
      ...values,
      multi_region: choice === "allowed",
      tags: readPairs(tags),
      rotation_days: days ? Number(days) : null,
    }),
    done: (key) => goWithWarnings("The key is created", key.warnings, address("keys/show", { key: key.id })),
  });
}

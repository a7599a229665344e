// The list of services, and the second half of giving one access. The cluster tells how far a service has come.

import { call } from "../../server.mjs";
import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { panel } from "../../ui/panel.mjs";
import { address, go } from "../../ui/visit.mjs";
import { badge, button, card, chips, commandOnly, heading, link, notes, notice, table } from "../../ui/widgets.mjs";
import { removeButton, revokeButton, roleButton } from "./changes.mjs";
import { effectTable, isOpenToken, openTokenNotice, stepList, tokenStep } from "./parts.mjs";
import { trusts } from "./workload.mjs";

/** @import { Results } from "../../calls.d.ts" */
/** @import { CallOptions } from "../../server.mjs" */
/** @import { Visit } from "../../ui/visit.mjs" */
/** @typedef {{ name: string } & Results["services/show"] & Results["principals/show"]} Service */

/**
 * @param {Visit} _
 * @param {CallOptions} options
 */
export async function services(_, options) {
  const items = await call("services/list", {}, options);
  return table(
    items.toSorted((a, b) => a.name.localeCompare(b.name)),
    {
      Service: ({ name }) => link(name, "access/service", { name }),
      Actions: ({ actions }) => (actions ? chips(actions) : h("span.muted", {}, "as its edited policy says")),
      "Held by": ({ holders, trusts }) =>
        chips([...holders, ...trusts.map(({ issuer, subject }) => `oidc/${issuer}/${subject}`)]) ||
        badge("nobody", "warn"),
    },
    "No service has got its access here yet. Other roles are in the tab Roles.",
  );
}

/** @param {Visit} visit */
export function serviceView(visit) {
  const name = visit.query.get("name") ?? "";
  return [
    heading(`Service ${name}`, link("All services", "access", { tab: "services" })),
    panel(visit, async (options) => {
      const [role, holder] = await Promise.all([
        call("services/show", { name }, options),
        call("principals/show", { name }, options),
      ]);
      const service = { name, ...role, ...holder };
      return [
        card("What the role allows", rights(service)),
        card("Credentials", await credentials(visit, service, options)),
        card("Lines for the service", stepList(service.steps)),
        card("Or trust a pod or a CI job", trusts(visit, service)),
        card("Take the access away", removal(visit, service)),
      ];
    }),
  ];
}

/** @param {Service} service */
function rights({ name, effects, policies, holders, trusts: present }) {
  const isUnheld = holders.length + present.length === 0;
  const isOnlyForOthers = holders.length > 0 && !holders.includes(name);
  return [
    isUnheld && notice("warn", "Nobody has this access now", "The role has no holder, and trusts no workload."),
    isOnlyForOthers && notice("info", `The role is held not by ${name}, but by`, chips(holders)),
    effects
      ? effectTable(effects, isUnheld)
      : notes("The policy was edited, so see who can use a key on that key's page."),
    notes(policies.length > 1 && "The role has further policies, which can cover other keys."),
    h(
      "div.row",
      {},
      policies.map((policy) => link(`Edit the policy ${policy}`, "access/policy", { role: name, policy })),
    ),
  ];
}

/**
 * @param {Visit} visit
 * @param {Service} service
 * @param {CallOptions} options
 */
async function credentials(visit, { name, principal, certificates, can_enrol }, options) {
  const page = link("See its certificates and its use", "access/principal", { name });
  if (principal?.roles.includes(name)) return notice("good", `The principal ${name} holds the role`, page);
  if (principal) {
    return [
      notice("warn", `The principal ${name} lacks the role`, page),
      h("div.row", {}, roleButton(visit, principal, name)),
    ];
  }
  if (certificates?.some(({ state }) => state === "principal-removed"))
    return notice("info", `The principal ${name} was removed`, "Its name can never be used again.");
  const tokens = certificates?.filter(isOpenToken) ?? [];
  const checkAgain = button("Check again", () => go());
  if (tokens.length) {
    const withdrawals = tokens.map((token) => revokeButton(visit, token));
    return [tokens.map(openTokenNotice), h("div.row", {}, checkAgain, withdrawals)];
  }
  if (can_enrol) return tokenStep(visit, { name, roles: [name], replace: false }, "Get the token", options);
  const create = () =>
    openAction(visit, {
      name: "principals/create",
      title: `Create the principal ${name}`,
      label: "Create",
      body: h("p", {}, "Every client certificate with this name then holds the role."),
      parameters: () => ({ name, roles: [name] }),
      done: "The principal is created.",
    });
  return [
    h("p", {}, "Without an issuing CA there are no tokens. Create the principal, and sign its certificate offline."),
    commandOnly("Enabling an issuing CA needs operator shares.", "conclave certificate ca request"),
    h("div.row", {}, button("Create the principal", create, "primary")),
  ];
}

/**
 * @param {Visit} visit
 * @param {Service} service
 */
function removal(visit, { name, principal, has_let_in }) {
  const deleteRole = () =>
    openAction(visit, {
      name: "roles/delete",
      title: `Delete the role ${name}`,
      label: "Delete",
      phrase: `delete ${name}`,
      body: h("p", {}, "Every holder and every trusted workload loses the role at once. Its name stays taken."),
      parameters: () => ({ role: name }),
      done() {
        go(address("access", { tab: "services" }));
        return "The role is deleted.";
      },
    });
  return [
    notes(
      "If you take the role away, you can give it back later. Removing the principal and deleting the role are final.",
      "Grants to the principal on single keys keep working, unless you remove the principal.",
    ),
    h(
      "div.row",
      {},
      principal?.roles.includes(name) && roleButton(visit, principal, name),
      principal && removeButton(visit, name, has_let_in),
      button("Delete the role", deleteRole, "danger"),
    ),
  ];
}

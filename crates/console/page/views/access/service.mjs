// The list of services, and the second half of giving one access. The cluster tells how far a service has come.

import { call } from "../../server.mjs";
import { openAction } from "../../ui/action.mjs";
import { h } from "../../ui/dom.mjs";
import { panel } from "../../ui/panel.mjs";
import { address, go } from "../../ui/visit.mjs";
import {
  badge,
  button,
  card,
  chips,
  commandOnly,
  heading,
  inBatches,
  link,
  notes,
  notice,
  table,
} from "../../ui/widgets.mjs";
import { removeButton, revokeButton, roleButton } from "./changes.mjs";
import { signInCell, signInWarnings, urgency } from "./credentials.mjs";
import { effectTable, isOpenToken, openTokenNotice, stepList, tokenStep } from "./parts.mjs";
import { trusts } from "./workload.mjs";

/** @import { Service as ListedService, Results } from "../../calls.d.ts" */
/** @import { CallOptions } from "../../server.mjs" */
/** @import { Visit } from "../../ui/visit.mjs" */
/** @typedef {{ name: string } & Results["services/show"] & Results["principals/show"]} Service */

const TAB_BATCH = 100;

/**
 * @param {Visit} _
 * @param {CallOptions} options
 */
export async function services(_, options) {
  return serviceList(await call("services/list", {}, options), TAB_BATCH);
}

/**
 * @param {ListedService[]} items
 * @param {number} batch
 */
export function serviceList(items, batch) {
  const columns = { Service: nameCell, "Sign-in": credentialCell, Roles: rolesCell };
  const sorted = items.toSorted((a, b) => urgency(b.sign_in) - urgency(a.sign_in));
  return [
    inBatches(sorted, batch, (shown) => table(shown, columns, "Your account has no service yet.")),
    notes("These are the trusted subjects, and all principals except operators and marked people."),
  ];
}

/** @param {ListedService} service */
function nameCell({ name, kind, roles }) {
  if (kind === "workload") return h("div.wrap", {}, name);
  const hasOwnRole = roles.some((role) => role.has_page && role.name === name);
  return h("div.wrap", {}, link(name, hasOwnRole ? "access/service" : "access/principal", { name }));
}

/** @param {ListedService} service */
function credentialCell({ kind, sign_in }) {
  if (kind === "role") return badge("no service holds the role", "warn");
  return kind === "workload" ? badge("trusted subject") : signInCell(sign_in);
}

/** @param {ListedService} service */
function rolesCell({ roles }) {
  const names = roles.map(({ name, has_page }) =>
    h("span.chip", {}, has_page ? link(name, "access/service", { name }) : name),
  );
  return [h("span.chips", {}, names), notes(...roles.map(({ actions }) => actions?.join(", ") ?? null))];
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
        service.principal && signInWarnings(service.principal),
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
  if (principal?.roles.includes(name)) {
    return principal.sign_in?.state === "locked-out"
      ? notice("warn", `The principal ${name} holds the role, but cannot sign in`, page)
      : notice(principal.sign_in?.due.length ? "warn" : "good", `The principal ${name} holds the role`, page);
  }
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

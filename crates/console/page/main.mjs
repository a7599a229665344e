// The frame around all views, and the routes.

import { watchHealth } from "./health.mjs";
import { CallError, call, chosenDomain, closeSession } from "./server.mjs";
import { showSignIn, signInFromAddress } from "./sign-in.mjs";
import { h, icon, update } from "./ui/dom.mjs";
import { errorNotice } from "./ui/panel.mjs";
import { badge, button, heading, notice, prose, select } from "./ui/widgets.mjs";
import { giveView } from "./views/access/give.mjs";
import { principalView } from "./views/access/principal.mjs";
import { serviceView } from "./views/access/service.mjs";
import { accessView } from "./views/access.mjs";
import { waitingNotice } from "./views/approvals.mjs";
import { auditView } from "./views/audit.mjs";
import { calendarView } from "./views/calendar.mjs";
import { reportView } from "./views/drills/report.mjs";
import { drillsView } from "./views/drills.mjs";
import { entryView } from "./views/entry.mjs";
import { keyView } from "./views/key.mjs";
import { keysView } from "./views/keys.mjs";
import { nodeView } from "./views/overview/node.mjs";
import { overviewView } from "./views/overview.mjs";
import { policyView } from "./views/policy.mjs";

/** @import { Session } from "./calls.d.ts" */
/** @import { Child } from "./ui/dom.mjs" */
/** @import { Visit } from "./ui/visit.mjs" */

const THEME = "conclave-theme";
const SECTIONS = /** @type {const} */ ([
  ["overview", "Overview"],
  ["keys", "Keys"],
  ["access", "Access"],
  ["calendar", "Calendar"],
  ["audit", "Audit"],
  ["drills", "Drills and backups"],
]);

/** @type {Map<string, (visit: Visit) => Child>} */
const ROUTES = new Map(
  Object.entries({
    overview: (/** @type {Visit} */ visit) => [waitingNotice(visit), overviewView(visit)],
    "overview/node": nodeView,
    keys: keysView,
    "keys/show": keyView,
    "keys/policy": policyView,
    access: accessView,
    "access/give": giveView,
    "access/policy": policyView,
    "access/principal": principalView,
    "access/service": serviceView,
    calendar: calendarView,
    audit: auditView,
    "audit/entry": entryView,
    drills: drillsView,
    "drills/report": reportView,
  }),
);

/** @param {Session} session */
function showConsole(session) {
  const domain = chosenDomain || session.domains[0];
  const signedIn = new AbortController();
  const main = h("main", { tabindex: -1 });
  const links = SECTIONS.map(([path, title]) => h("a", { href: `#/${path}` }, icon(path), title));
  const [state, banner] = [h("div.row"), h("div.banner")];
  document.body.replaceChildren(
    button("Skip to the content", () => main.focus(), "skip"),
    h(
      "aside.sidebar",
      {},
      h("div.brand", {}, h("img", { src: "/logo.svg", alt: "" }), "Conclave"),
      h("nav", { "aria-label": "Sections" }, links),
      h("small", {}, `Version ${session.version}`),
    ),
    h("div.content", {}, topBar(session, domain, state), banner, main),
  );
  watchHealth(domain, signedIn.signal, (seen) => {
    showHealth(seen, state, banner);
    if (!(seen instanceof Error) && seen.is_further_account)
      links.find((it) => it.matches('[href="#/drills"]'))?.remove();
  });

  let current = new AbortController();
  const showRoute = () => {
    current.abort();
    current = new AbortController();
    const [address, query] = location.hash.slice(2).split("?");
    const path = address || "overview";
    const signal = AbortSignal.any([current.signal, signedIn.signal]);
    const view = ROUTES.get(path) ?? (() => heading("No such page", "Choose a section in the menu."));
    document.querySelector("dialog")?.close();
    main.replaceChildren(
      h("div.stack", {}, view({ session, domain, signal, path, query: new URLSearchParams(query) })),
    );
    for (const link of links)
      link.ariaCurrent = `#/${path}`.startsWith(link.getAttribute("href") ?? "") ? "page" : null;
    document.title = `${main.querySelector("h1")?.textContent} · Conclave`;
  };
  const navigate = () => {
    showRoute();
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  };
  const leave = () => {
    signedIn.abort();
    void showSignIn(new CallError({ name: "SignedOut", message: "Sign in again to continue." }));
  };
  addEventListener("hashchange", navigate, { signal: signedIn.signal });
  addEventListener("signed-out", leave, { signal: signedIn.signal });
  showRoute();
}

/**
 * @param {Session} session
 * @param {string} domain
 * @param {HTMLElement} state
 */
function topBar(session, domain, state) {
  const domains = select("domain", session.domains, domain);
  domains.ariaLabel = "Domain";
  domains.onchange = () => location.assign(`/?${new URLSearchParams({ domain: domains.value })}`);
  const themes = select(
    "theme",
    [
      ["", "System theme"],
      ["light", "Light"],
      ["dark", "Dark"],
    ],
    localStorage.getItem(THEME),
  );
  themes.ariaLabel = "Theme";
  themes.onchange = () => {
    localStorage.setItem(THEME, themes.value);
    document.documentElement.dataset.theme = themes.value;
  };
  return h(
    "header.top-bar",
    {},
    h("div.row", {}, state, session.domains.length > 1 && domains),
    h(
      "div.row",
      {},
      h("span.principal", {}, icon("access"), session.principal),
      themes,
      button("Sign out", () => closeSession().finally(() => dispatchEvent(new Event("signed-out")))),
    ),
  );
}

/**
 * @param {import("./health.mjs").Observation} seen
 * @param {HTMLElement} state
 * @param {HTMLElement} banner
 */
function showHealth(seen, state, banner) {
  if (seen instanceof Error) {
    update(state, badge("no status", "bad"));
    update(banner, errorNotice(seen, false));
    return;
  }
  update(
    state,
    h("span.muted", {}, "Domain"),
    h("strong", {}, seen.domain),
    seen.no_quorum ? badge("no quorum", "bad") : badge(seen.is_unproven ? "unproven" : "serving"),
    seen.account && h("span.row", {}, h("span.muted", {}, "Account"), h("strong", {}, seen.account)),
  );
  update(
    banner,
    seen.no_quorum && notice("bad", "The cluster has no quorum", prose(`Requests fail: ${seen.no_quorum}`)),
    seen.is_unproven &&
      notice(
        "warn",
        "No node has proved to be open",
        "Another machine may have answered. Delete nothing because of this status.",
      ),
  );
}

document.documentElement.dataset.theme = localStorage.getItem(THEME) ?? "";
// A new link for the same port changes only the fragment, which loads nothing.
addEventListener("hashchange", () => location.hash.startsWith("#token=") && location.reload());
try {
  await signInFromAddress();
  showConsole(await call("session"));
} catch (error) {
  await showSignIn(error instanceof CallError && error.name === "SignedOut" ? undefined : error);
}

// Polls the status of domains. The status is the only call that an idle page sends to a cluster, and is not audited.

import { CallError, call } from "./server.mjs";

/** @import { Health } from "./calls.d.ts" */
/** @typedef {Health | Error} Observation */

const POLL_MS = 500;
// An older status must not pass as live. The status of a sealed cluster with a silent member takes 8.5 s.
const STALE_MS = 9000;

/** @type {Map<string, { latest?: Observation, listeners: Set<(seen: Observation) => void> }>} */
const polls = new Map();

/**
 * Calls `listener` with each observation until `signal` aborts. All listeners of a domain share one poll.
 * @param {string} domain
 * @param {AbortSignal} signal
 * @param {(seen: Observation) => void} listener
 */
export function watchHealth(domain, signal, listener) {
  if (signal.aborted) return;
  const running = polls.get(domain);
  const poll = running ?? { listeners: new Set() };
  polls.set(domain, poll);
  poll.listeners.add(listener);
  signal.addEventListener("abort", () => poll.listeners.delete(listener));
  if (running?.latest) listener(running.latest);
  if (!running) void pollDomain(domain);
}

/**
 * Whether the person's account is a further one, which has nothing that concerns the whole domain.
 * Without a status, the answer is no, so each call reports its own failure.
 * @param {{ domain: string, signal: AbortSignal }} visit
 * @returns {Promise<boolean>}
 */
export function isFurtherAccount({ domain, signal }) {
  const answered = new AbortController();
  return new Promise((resolve) =>
    watchHealth(domain, AbortSignal.any([signal, answered.signal]), (seen) => {
      resolve(!(seen instanceof Error) && seen.is_further_account);
      answered.abort();
    }),
  );
}

/** @param {string} domain */
async function pollDomain(domain) {
  const poll = polls.get(domain);
  if (!poll) return;
  const publish = (/** @type {Observation} */ seen) => {
    poll.latest = seen;
    for (const listener of poll.listeners) listener(seen);
  };
  const silence = new CallError({ name: "Unreachable", message: "No status has arrived for 9 s. Still trying." });
  while (poll.listeners.size) {
    const timer = setTimeout(() => poll.latest instanceof Error || publish(silence), STALE_MS);
    publish(await call("health", {}, { domain }).catch((/** @type {Error} */ error) => error));
    clearTimeout(timer);
    await nextPoll();
  }
  polls.delete(domain);
}

/** Waits for the interval, and until the tab is visible. */
export async function nextPoll() {
  do {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  } while (document.hidden);
}

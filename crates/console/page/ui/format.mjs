// Numbers and times. All times are in UTC, as in the audit log.

export const DAY_MS = 86_400_000;
const ALIASES_SHOWN = 3;

/** @param {number | null} ms 0 and null give an empty text */
export function utc(ms) {
  return ms ? new Date(ms).toISOString().slice(0, 19).replace("T", " ") : "";
}

/** @param {number} ms */
export function day(ms) {
  return utc(ms).slice(0, 10);
}

/** @param {number | null} ms */
export function duration(ms) {
  if (ms === null) return "";
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 120_000) return `${Number((ms / 1000).toFixed(1))} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 2 * DAY_MS ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / DAY_MS)} days`;
}

/**
 * Like `duration`, with a decimal below 10 ms.
 * @param {number | null} ms
 */
export function latency(ms) {
  return ms !== null && ms < 10 ? `${Number(ms.toFixed(1))} ms` : duration(ms);
}

/** @param {number} value */
export function number(value) {
  return value.toLocaleString("en");
}

/**
 * @param {number} value
 * @param {string} noun
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/**
 * The first few aliases of a key, and the number of the others. Empty without an alias.
 * @param {string[]} aliases
 */
export function aliasList(aliases) {
  const further = aliases.length - ALIASES_SHOWN;
  return aliases.slice(0, ALIASES_SHOWN).join(", ") + (further > 0 ? ` +${further}` : "");
}

/**
 * The part of an ARN after the account.
 * @param {string} resource
 */
export function shortResource(resource) {
  return resource.replace(/^arn:([^:]*:){4}/, "");
}

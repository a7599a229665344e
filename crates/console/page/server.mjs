// Calls to the console's server. A response has one JSON value on each line: progress reports, then the outcome.

/** @import { Progress, Results } from "./calls.d.ts" */
/** @typedef {{ signal?: AbortSignal, domain?: string, onProgress?: (progress: Progress) => void }} CallOptions */

// Unlike a cookie, the storage of an origin is hidden from other ports of the host.
const SECRET = "conclave-secret";

/** The name of the chosen profile. Empty for the first domain. */
export const chosenDomain = new URLSearchParams(location.search).get("domain") ?? "";

// After a sign-in or a sign-out in another tab, this tab must not show the earlier person's name and data.
addEventListener("storage", (event) => event.key === SECRET && location.reload());

export class CallError extends Error {
  /** @param {{ name: string, message: string, request_id?: string, approval_id?: string }} error */
  constructor(error) {
    super(error.message);
    this.name = error.name;
    this.requestId = error.request_id;
    this.approvalId = error.approval_id;
  }
}

/**
 * @template {keyof Results} Name
 * @param {Name} name
 * @param {object} parameters
 * @param {CallOptions} options
 * @returns {Promise<Results[Name]>}
 */
export async function call(name, parameters = {}, options = {}) {
  return /** @type {Results[Name]} */ (await post(`/api/${name}`, parameters, options));
}

/**
 * @param {string} path
 * @param {object} proof
 */
export async function openSession(path, proof) {
  localStorage.setItem(SECRET, String(await post(path, proof)));
}

export async function closeSession() {
  await post("/sign-out").finally(() => localStorage.removeItem(SECRET));
}

/**
 * @param {string} path
 * @param {object} parameters
 * @param {CallOptions} options
 * @returns {Promise<unknown>}
 */
export async function post(path, parameters = {}, { signal, domain = chosenDomain, onProgress } = {}) {
  const headers = {
    "content-type": "application/json",
    "conclave-secret": localStorage.getItem(SECRET) ?? "",
    "conclave-domain": domain,
  };
  try {
    const response = await fetch(path, { method: "POST", headers, body: JSON.stringify(parameters), signal });
    for await (const line of readLines(response)) {
      const item = JSON.parse(line);
      if (item.error?.name === "SignedOut") dispatchEvent(new Event("signed-out"));
      if (item.error) throw new CallError(item.error);
      if ("result" in item) return item.result;
      onProgress?.(item.progress);
    }
  } catch (error) {
    if (error instanceof CallError || signal?.aborted) throw error;
  }
  throw new CallError({
    name: "ConsoleUnreachable",
    message: "Check that `conclave console` still runs. A change that you have just sent may have taken effect.",
  });
}

/** @param {Response} response */
async function* readLines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    yield* lines;
  }
}

// Requests to the node that serves this page.

/** Longer than the node waits for the cluster. A browser has few connections, and must not spend them on a node that hangs. */
const READ_TIMEOUT_MS = 15_000;
const CHANGE_TIMEOUT_MS = 45_000;

/** Once the login is refused, nothing more is sent: each request would be another failed login. @type {Refusal | null} */
let loginRefusal = null;

/** An answer other than data. */
export class Refusal extends Error {
  /**
   * @param {number} status HTTP's; 0 without an answer.
   * @param {string} message
   * @param {string} [command] The command line that helps.
   */
  constructor(status, message, command) {
    super(message);
    this.status = status;
    this.command = command;
  }
}

/** What was caught, as a refusal. Anything else is a bug or an abort, and is thrown on. @param {unknown} error */
export function refusal(error) {
  if (error instanceof Refusal) return error;
  throw error;
}

/**
 * The JSON at a path such as `api/topics`. Fails with a `Refusal`, or with an `AbortError` once `signal` has ended it.
 * @type {(path: string, signal?: AbortSignal) => Promise<any>}
 */
export const ask = (path, signal) => send(path, {}, READ_TIMEOUT_MS, signal);

/** As `ask`, with parameters that are too large for an address. @type {(path: string, body: object, signal: AbortSignal) => Promise<any>} */
export const askWith = (path, body, signal) =>
  send(path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) }, READ_TIMEOUT_MS, signal);

/** @type {(path: string, token: string, body: object) => Promise<any>} */
export const post = (path, token, body) =>
  send(path, { method: "POST", headers: { "content-type": "application/json", "x-vltava-token": token }, body: JSON.stringify(body) }, CHANGE_TIMEOUT_MS);

/** @type {(path: string, request: RequestInit, limit: number, signal?: AbortSignal) => Promise<any>} */
async function send(path, request, limit, signal) {
  if (loginRefusal) throw loginRefusal;
  const ends = AbortSignal.any([AbortSignal.timeout(limit), ...(signal ? [signal] : [])]);
  const response = await fetch(new URL(path, home()), { ...request, signal: ends }).catch(() => null);
  const body = await response?.json().catch(() => null);
  signal?.throwIfAborted();
  if (!response) throw new Refusal(0, "The node is not responding.");
  if (response.ok && body) return body;
  const refused = new Refusal(response.status, body?.message ?? `The request failed with HTTP status ${response.status}.`, body?.command);
  if (response.status === 401) loginRefusal = refused;
  throw refused;
}

/** Without the user and the password that the page's address may have: `fetch` refuses them. */
const home = () => location.origin + location.pathname;

/** Has the browser store a placeholder instead of the password, which `fetch` cannot do. */
export function logOut() {
  const request = new XMLHttpRequest();
  request.open("GET", new URL("api/logout", home()), true, "ANONYMOUS", "-");
  request.onloadend = () => {
    if (request.status === 204) location.replace(home());
    else alert("The logout has failed. Close the browser to end the login.");
  };
  request.send();
}

/**
 * Calls `round` again and again until `signal` ends it. A hidden page asks nothing.
 * @param {number} ms The pause between two rounds.
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} round
 */
export async function repeat(ms, signal, round) {
  try {
    while (!signal.aborted) {
      await round();
      await new Promise((resolve) => { setTimeout(resolve, ms); });
      while (document.hidden) await new Promise((resolve) => { document.addEventListener("visibilitychange", resolve, { once: true }); });
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}

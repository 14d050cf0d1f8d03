// Requests to the server of the page, which passes them on to the daemon.

// A daemon that hangs sends no heartbeats, and answers no request.
export const SILENCE_MS = 5000;
// The header `Date` has whole seconds, and an answer takes time. So a smaller difference of the clocks cannot be seen.
const SKEW_MS_MIN = 5000;

const token = new URLSearchParams(location.search).get("token");
let skewMs = 0;
let observer = "";

/** Whether the server is `gossipd dev`. */
export const isDev = document.body.dataset.dev === "true";

/** The time on the machine of the daemon, which the browser may reach through a tunnel. */
export const now = () => Date.now() + skewMs;

/**
 * `gossipd dev` has several daemons, each with its own view and history. From now on, only this one answers. If it does not run, the answer is 410.
 * @param {string} name
 */
export function askOnly(name) {
  if (isDev) observer = name;
}

/** The name of that node. Empty: there is only one daemon, or none has answered yet. */
export const askedNode = () => observer;

/** An error of the daemon, or of the way to it. */
export class Refusal extends Error {
  /**
   * @param {number} status That of HTTP; 0: the server of this page does not answer.
   * @param {string} detail
   */
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }
}

/** @param {unknown} error */
export const messageOf = error => error instanceof Error ? error.message : String(error);

/** @param {unknown} error */
export const statusOf = error => error instanceof Refusal ? error.status : undefined;

/**
 * Returns the answer, or throws a `Refusal` with the words of the daemon.
 * @param {string} path
 * @param {RequestInit} options
 * @param {string} node Of `gossipd dev`. Empty: the first one that runs.
 */
export async function request(path, options = {}, node = observer) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json", ...node && { "Gossipd-Node": node } };
  const sent = Date.now();
  const answer = await fetch(path, { signal: AbortSignal.timeout(SILENCE_MS), ...options, headers }).catch(error => {
    throw error instanceof Refusal ? error : new Refusal(0, messageOf(error));
  });
  if (Date.now() - sent < SKEW_MS_MIN / 2) {
    const aheadMs = Date.parse(answer.headers.get("date") ?? "") + 500 - Date.now();
    if (Math.abs(aheadMs - skewMs) >= SKEW_MS_MIN) skewMs = aheadMs;
  }
  if (answer.ok) return answer;

  const text = await answer.text();
  const isProblem = answer.headers.get("content-type") === "application/problem+json";
  throw new Refusal(answer.status, isProblem ? JSON.parse(text).detail : text);
}

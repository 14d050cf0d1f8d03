// Requests to the server of the page, which passes them on to the daemon.
//
// All tabs of a browser share six connections, so a request can wait long for one. That says nothing about the daemon.
// It counts as silent only if no tab has heard from it.

// A daemon that hangs sends no heartbeats, and answers no request.
export const SILENCE_MS = 5000;
// The limits of one request while others get answers.
const ANSWER_MS_MAX = 20_000;
export const LONG_ANSWER_MS_MAX = 60_000;
// The header `Date` has whole seconds, and an answer takes time. So a smaller difference of the clocks cannot be seen.
const SKEW_MS_MIN = 5000;

const token = new URLSearchParams(location.search).get("token");
let skewMs = 0;
let observer = "";

const otherTabs = new BroadcastChannel("answers");
let answers = 0;
otherTabs.onmessage = () => { answers += 1; };

function noteAnswer() {
  answers += 1;
  otherTabs.postMessage(null);
}

/** Whether the server is `gossipd dev`. */
export const isDev = document.body.dataset.dev === "true";
export const serverName = isDev ? "'gossipd dev'" : "'gossipctl ui'";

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
 * Replaces the words of the browser.
 * @param {unknown} error
 * @returns {never}
 */
function refuse(error) {
  throw error instanceof DOMException ? new Refusal(504, "the request has timed out") : new Refusal(0, `${serverName} does not answer`);
}

/**
 * @typedef {object} Options
 * @property {object} [body] With it, the method is POST.
 * @property {string} [node] Of `gossipd dev`. Empty: the first one that runs.
 * @property {AbortSignal} [signal]
 */

/**
 * @param {string} path
 * @param {Options} options
 * @param {AbortController} abort
 */
async function send(path, { body, node = observer, signal }, abort = new AbortController()) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json", ...node && { "Gossipd-Node": node } };
  const sent = Date.now();
  let answersBefore = answers;
  const watch = setInterval(() => {
    if (answers === answersBefore) abort.abort();
    answersBefore = answers;
  }, SILENCE_MS);

  // With its cache, a browser sends the equal requests of its tabs one after the other.
  const answer = await fetch(path, {
    method: body ? "POST" : "GET", headers, body: JSON.stringify(body), cache: "no-store", signal: AbortSignal.any([abort.signal, signal ?? abort.signal]),
  }).catch(refuse).finally(() => clearInterval(watch));
  if (Date.now() - sent < SKEW_MS_MIN / 2) {
    const aheadMs = Date.parse(answer.headers.get("date") ?? "") + 500 - Date.now();
    if (Math.abs(aheadMs - skewMs) >= SKEW_MS_MIN) skewMs = aheadMs;
  }
  if (answer.ok && path.startsWith("/v1/")) noteAnswer();
  if (answer.ok) return answer;

  const text = await answer.text().catch(refuse);
  const isProblem = answer.headers.get("content-type") === "application/problem+json";
  throw new Refusal(answer.status, isProblem ? JSON.parse(text).detail : text);
}

/**
 * Returns the text of the answer, or throws a `Refusal` with the words of the daemon.
 * @param {string} path
 * @param {Options} options
 */
export async function request(path, options = {}) {
  const answer = await send(path, { signal: AbortSignal.timeout(ANSWER_MS_MAX), ...options });
  return answer.text().catch(refuse);
}

/** @param {string} path */
export const json = async path => JSON.parse(await request(path));

/**
 * The lines of a stream, as they arrive. They end without an error if the stream breaks or falls silent.
 * @param {string} path
 * @param {Options} options
 * @param {number} silenceMs
 * @returns {AsyncGenerator<any[]>}
 */
export async function* linesOf(path, options, silenceMs) {
  const abort = new AbortController();
  let timer = setTimeout(() => abort.abort(), LONG_ANSWER_MS_MAX);
  try {
    const reader = (await send(path, options, abort)).body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      clearTimeout(timer);
      timer = setTimeout(() => abort.abort(), silenceMs);
      const part = await reader?.read().catch(() => null);
      if (!part || part.done) return;
      noteAnswer();
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      yield lines.filter(Boolean).map(line => JSON.parse(line));
    }
  } finally {
    clearTimeout(timer);
    // Otherwise the browser keeps the connection.
    abort.abort();
  }
}

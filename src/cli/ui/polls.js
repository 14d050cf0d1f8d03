// What the event stream leaves out, and the page asks for again and again.

/** @import { Finding, Member, ServicesStatus } from "./types.js" */
import { isDev, json, now } from "./api.js";
import { redrawSoon } from "./frames.js";
import { reload } from "./log.js";
import { cluster } from "./stream.js";

const POLL_MS = 3000;
const HISTORY_POLL_MS = 10_000;
const PAUSE_MS_MIN = 300;
// After a request, the page pauses so many times as long as the request took, which spares the daemon of a large cluster.
// The pause has a limit, because a slow answer may only have been delayed on its way.
const PAUSE_FACTOR = 20;
// The stream brings the changes of nodes and endpoints meanwhile, so their long answers can wait that long.
const LONG_PAUSE_MS_MAX = 60_000;

export const polled = {
  /** @type {Finding[] | null} */
  findings: null,
  findingsAt: 0,
  /** @type {ServicesStatus | null} */
  services: null,
  servicesAt: 0,
  /** @type {Map<string, number | null | undefined>} In microseconds, by node. */
  roundTrips: new Map(),
  /** @type {Member[]} The other members that this node reaches over TCP only. */
  udpBlocked: [],
  /** @type {Map<string, string>} The states of the processes of `gossipd dev`, by name. */
  processes: new Map(),
};

/** @type {Map<() => Promise<void>, { since: number, error: unknown }>} The tasks whose last call has failed. */
const failures = new Map();

/**
 * Calls `task` again and again. The returned function brings the next call forward, and can skip the pause.
 * @param {() => Promise<void>} task
 * @param {() => number} interval
 * @param {number} pauseMsMax
 */
function repeat(task, interval, pauseMsMax) {
  let timer = 0;
  let pauseEnds = 0;
  let isWanted = false;
  let isUrgent = false;
  const schedule = () => {
    clearTimeout(timer);
    timer = window.setTimeout(run, isUrgent ? 0 : Math.max(pauseEnds - performance.now(), isWanted ? 0 : interval()));
  };
  const run = async () => {
    timer = 0;
    isWanted = isUrgent = false;
    const begun = performance.now();
    let pauseMs = 0;
    try {
      await task();
      failures.delete(task);
      // Otherwise the request has waited for a daemon that was away.
      if (cluster.isLive || !cluster.loss) pauseMs = Math.min((performance.now() - begun) * PAUSE_FACTOR, pauseMsMax);
    } catch (error) {
      failures.set(task, { since: failures.get(task)?.since ?? begun, error });
    }
    pauseEnds = performance.now() + Math.max(PAUSE_MS_MIN, pauseMs);
    redrawSoon();
    schedule();
  };
  run();
  return (skipsPause = false) => {
    isWanted = true;
    isUrgent ||= skipsPause;
    if (timer) schedule();
  };
}

async function pollFindings() {
  polled.findings = (await json("/v1/status")).findings;
  polled.findingsAt = now();
}

async function pollServices() {
  polled.services = await json("/v1/status/services");
  polled.servicesAt = now();
}

async function pollProcesses() {
  if (isDev) polled.processes = new Map(Object.entries(await json("/dev/nodes")));
}

async function pollMembers() {
  /** @type {Member[]} */
  const members = (await json("/v1/members")).members;
  polled.roundTrips = new Map(members.map(({ id, rtt_us }) => [id, rtt_us]));
  polled.udpBlocked = members.filter(({ self, status, degraded }) => !self && ["ready", "suspect"].includes(status) && degraded?.includes("udp-blocked"));
}

const hurried = [
  ...[pollFindings, pollServices, pollProcesses].map(task => repeat(task, () => POLL_MS, POLL_MS)),
  repeat(reload, () => HISTORY_POLL_MS, LONG_PAUSE_MS_MAX),
];
// The answer is long in a large cluster.
repeat(pollMembers, () => POLL_MS + 10 * cluster.members.size, LONG_PAUSE_MS_MAX);

/**
 * Something has happened that the answers depend on.
 * @param {boolean} hasMissedChanges The stream did not bring them, so the answers cannot wait.
 */
export function pollSoon(hasMissedChanges = false) {
  hurried.forEach(hurry => hurry(hasMissedChanges));
}

/**
 * Why the findings or the states of services are out of date. A single quick failure, as in a restart of the daemon, does not count.
 * Nor does the age of an answer, because a browser delays the timers of a hidden tab.
 * @param {"findings" | "services"} topic
 * @returns {unknown} The last error; `undefined`: they are up to date.
 */
export function whyOutdated(topic) {
  const failure = failures.get(topic === "findings" ? pollFindings : pollServices);
  return failure && performance.now() - failure.since >= POLL_MS ? failure.error : undefined;
}

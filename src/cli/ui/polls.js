// What the event stream leaves out, and the page asks for again and again.

/** @import { Finding, Member, ServicesStatus } from "./types.js" */
import { isDev, now, request } from "./api.js";
import { redrawSoon } from "./frames.js";
import { reload } from "./log.js";
import { cluster } from "./stream.js";

const POLL_MS = 3000;
const HISTORY_POLL_MS = 10_000;
const PAUSE_MS_MIN = 300;
// After a request, the page pauses so many times as long as the request took. So it takes a twentieth of the daemon's time at most.
const PAUSE_FACTOR = 20;
// A request that took longer has waited for a daemon that was away.
const TOOK_MS_MAX = 3000;

export const polled = {
  /** @type {Finding[] | null} */
  findings: null,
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

/**
 * Calls `task` again and again. The returned function brings the next call forward.
 * @param {() => Promise<void>} task
 * @param {() => number} interval
 */
function repeat(task, interval) {
  let timer = 0;
  let pauseEnds = 0;
  let isWanted = false;
  const schedule = () => {
    clearTimeout(timer);
    timer = window.setTimeout(run, Math.max(pauseEnds - performance.now(), isWanted ? 0 : interval()));
  };
  const run = async () => {
    timer = 0;
    isWanted = false;
    const begun = performance.now();
    // The stream tells when the daemon does not answer.
    const tookMs = await task().then(() => performance.now() - begun, () => 0);
    const wasAway = tookMs > TOOK_MS_MAX && !cluster.isLive;
    pauseEnds = performance.now() + Math.max(PAUSE_MS_MIN, wasAway ? 0 : Math.min(tookMs, TOOK_MS_MAX) * PAUSE_FACTOR);
    redrawSoon();
    schedule();
  };
  run();
  return () => {
    isWanted = true;
    if (timer) schedule();
  };
}

/** @param {string} path */
const json = async path => (await request(path)).json();

async function pollFindings() {
  polled.findings = (await json("/v1/status")).findings;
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
  ...[pollFindings, pollServices, pollProcesses].map(task => repeat(task, () => POLL_MS)),
  repeat(reload, () => HISTORY_POLL_MS),
];
// The answer is long in a large cluster.
repeat(pollMembers, () => POLL_MS + 10 * cluster.members.size);

/** Something has happened that the answers depend on. */
export function pollSoon() {
  hurried.forEach(hurry => hurry());
}

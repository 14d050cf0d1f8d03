// What has happened in the last day: the daemon's history, and the changes that the stream has brought since it was read.

/** @import { Entry, Line } from "./types.js" */
import { fitSpan } from "./address.js";
import { LONG_ANSWER_MS_MAX, askedNode, messageOf, now, request } from "./api.js";
import { stepsOf } from "./changes.js";

const HISTORY = "/v1/history?since=24h";
// The history holds back the changes of a flapping object for a minute.
const HELD_BACK_MS = 70_000;
// The page and the history can take the time of one outage from different changes.
const SAME_OUTAGE_MS = 2000;
// Changes of the stream that are kept, at most. Without a history, the older half is forgotten then.
const LIVE_MAX = 20_000;

/** The id of the gaps in which the page had no connection. All other gaps are the daemon's. */
export const PAGE_GAP = "gap/page";

export const log = {
  /** @type {Entry[]} By time. The first ones are the states from before the day. */
  entries: [],
  /** @type {Map<string, Entry[]>} The entries of each object. */
  tracks: new Map(),
  /** @type {Map<string, Set<string>>} The endpoints of each service that have entries. */
  endpointsOf: new Map(),
  /** @type {[number, number][]} The times in which this node may have missed changes. */
  gaps: [],
  /** Changes of nodes are known from this time on. */
  nodesFrom: Infinity,
  endpointsFrom: Infinity,
  /** The node of `gossipd dev` that has recorded the history. Empty: the node of the stream. */
  recorder: "",
  /** Why the history is not available. */
  error: "",
};

/** @type {Entry[] | null} */
let recorded = null;
/** @type {{ entry: Entry, expires: number }[]} An entry expires when a history has to have it. */
let live = [];
/** @type {Entry[]} The outages that the page has found, unless the history has them, too. */
let own = [];
/** The stream has brought all changes since then, apart from its gaps. */
let liveFrom = Infinity;

/** @param {Entry} entry */
const identity = entry => `${entry.id} ${entry.version_string ?? entry.at} ${entry.state}`;

/**
 * The gap that lasts while the disk takes no history. Only this gap has no number.
 * @param {Entry} entry
 */
const isUnwritten = entry => entry.kind === "gap" && entry.seq === 0;

/** @param {Entry} entry */
function index(entry) {
  const track = log.tracks.get(entry.id) ?? [];
  entry.previous = track.at(-1);
  entry.next = undefined;
  if (entry.previous) entry.previous.next = entry;
  track.push(entry);
  log.tracks.set(entry.id, track);
  for (const service of entry.kind === "endpoint" ? entry.services ?? [] : []) {
    log.endpointsOf.set(service, (log.endpointsOf.get(service) ?? new Set()).add(entry.id));
  }
}

function rebuild() {
  const all = recorded ?? [];
  const known = new Set(all.flatMap(entry => [entry.id, identity(entry)]));
  const further = live.map(({ entry }) => entry).filter(entry => !known.has(entry.at === -Infinity ? entry.id : identity(entry)));
  const latest = new Map(all.map(({ id, at }) => [id, at]));
  own = own.filter(({ id, at }) => at - SAME_OUTAGE_MS > (latest.get(id) ?? -Infinity)).slice(-LIVE_MAX);
  log.entries = [...all, ...further, ...own].sort((a, b) => a.at === b.at ? 0 : a.at - b.at);
  log.tracks = new Map();
  log.endpointsOf = new Map();
  log.entries.forEach(index);

  const gaps = log.entries.filter(entry => entry.kind === "gap" && entry.trouble);
  log.gaps = gaps.map(gap => [gap.at, isUnwritten(gap) ? Math.max(gap.at, liveFrom) : gap.next?.at ?? Infinity]);
  /** @param {string[]} causes Of the notes that say where the history begins. A note of an earlier version has none, and may be one of them. */
  const begin = causes => {
    const notes = all.filter(({ kind, cause }) => kind === "note" && (!cause || causes.includes(cause)));
    return Math.min(liveFrom, recorded ? Math.max(...notes.map(note => note.at)) : Infinity);
  };
  const ofNodes = ["begin", "nodes-deleted", "settings-deleted"];
  log.nodesFrom = begin(ofNodes);
  log.endpointsFrom = begin([...ofNodes, "endpoints-deleted"]);
}

/** Reads the history again. */
export async function reload() {
  const asked = now();
  const recorder = askedNode();
  const options = { signal: AbortSignal.timeout(LONG_ANSWER_MS_MAX) };
  try {
    const answer = await request(`${HISTORY}&initial=true`, options);
    const lines = answer.split("\n").filter(Boolean).map(line => JSON.parse(line));
    recorded = lines.map(line => Object.assign(line, { at: Date.parse(line.time) || -Infinity }));
    if (!recorded.some(isUnwritten)) live = live.filter(({ expires }) => expires > asked);
    log.recorder = recorder;
    log.error = "";
  } catch (error) {
    log.error = messageOf(error);
  }
  rebuild();
  if (recorded) fitSpan(now() - log.nodesFrom);
}

/**
 * Adds a change of the stream. Returns whether it has changed a state.
 * @param {Line} change
 */
export function noteChange(change) {
  const at = Date.parse(change.time);
  const steps = stepsOf(change);
  for (const [before, after] of steps) {
    const last = log.tracks.get(after.id)?.at(-1);
    const initial = before && !last ? { ...before, at: -Infinity } : null;
    const entry = { ...after, at };
    const added = initial ? [initial, entry] : [entry];
    live.push(...added.map(entry => ({ entry, expires: at + HELD_BACK_MS })));
    // The history can be ahead of the stream.
    if (last && (last.at > at || identity(last) === identity(entry))) continue;
    added.forEach(index);
    log.entries.push(entry);
  }

  if (live.length > LIVE_MAX) {
    liveFrom = Math.max(liveFrom, ...live.splice(0, LIVE_MAX / 2).map(({ entry }) => entry.at));
    rebuild();
  }
  return steps.length > 0;
}

/**
 * Adds the latest entry about an outage, which the history lacks.
 * @param {Entry} entry
 */
export function noteOwn(entry) {
  own.push(entry);
  index(entry);
  log.entries.splice(countUntil(entry.at), 0, entry);
}

/**
 * The stream has begun with a snapshot. It may come from another daemon, whose history has other times for the same changes.
 * @param {number} missedSince
 */
export function noteSnapshot(missedSince) {
  liveFrom = Math.min(liveFrom, now());
  if (missedSince) {
    const gap = { kind: "gap", id: PAGE_GAP, what: "this page" };
    const entries = [{ ...gap, state: "no connection", trouble: true, at: missedSince }, { ...gap, state: "gone", at: now() }];
    live = [...live.map(({ entry }) => entry), ...entries].map(entry => ({ entry, expires: now() }));
  }
  rebuild();
}

/**
 * The number of entries up to this time.
 * @param {number} at
 */
export function countUntil(at) {
  let [low, high] = [0, log.entries.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (log.entries[middle].at <= at) low = middle + 1;
    else high = middle;
  }
  return low;
}

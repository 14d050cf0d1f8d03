// Puts entries that belong together into one event: an outage with its suspicion and its repeats, and equal changes of several objects.

/** @import { Entry } from "./types.js" */
import { isStart } from "./timeline.js";

// The same trouble of an object within this time after its end counts in the same event.
const REPEAT_MS = 60_000;
// Equal changes of several objects within this time are one event.
const TOGETHER_MS = 2000;
// Other events tell the same.
const TOLD_ELSEWHERE = ["members-down", "checks-failing", "isolated", "not-synced"].map(code => `finding/${code}`);

/**
 * @typedef {object} Event
 * @property {Entry[]} entries One for each object.
 * @property {number} times
 * @property {number} lastedMs The sum of the times of a trouble; `NaN` if it is none, or has not ended.
 */

/**
 * Whether the event of another entry tells of this entry.
 * @param {Entry} entry
 */
export function isImplied(entry) {
  const { id, kind, state, trouble, previous, next } = entry;
  if (kind === "node") return (state === "suspect" && next?.state === "down") || (state === "ready" && previous?.state === "suspect");
  if (kind === "gap" || kind === "finding") return !trouble || TOLD_ELSEWHERE.includes(id);
  return Boolean(next) && isStart(entry);
}

/** @param {Entry} entry */
const lengthOf = ({ at, trouble, next }) => trouble && next ? next.at - at : NaN;

/** @param {Entry[]} entries */
function withRepeats(entries) {
  /** @type {Set<Event>} */
  const events = new Set();
  /** @type {Map<string, { event: Event, endAt: number, recovery?: Event }>} */
  const troubles = new Map();
  for (const entry of entries.filter(entry => !isImplied(entry))) {
    const event = { entries: [entry], times: 1, lastedMs: lengthOf(entry) };
    const last = troubles.get(entry.id);
    const endAt = entry.next?.at ?? Infinity;
    // A trouble that lasts has its own event, which is near the top of the list.
    if (last && last.event.entries[0].state === entry.state && entry.at - last.endAt < REPEAT_MS && entry.kind !== "gap" && entry.next) {
      last.event.times += 1;
      last.event.lastedMs += event.lastedMs;
      if (last.recovery) events.delete(last.recovery);
      troubles.set(entry.id, { event: last.event, endAt });
      continue;
    }
    if (entry.trouble) troubles.set(entry.id, { event, endAt });
    else if (last && entry.at === last.endAt) last.recovery = event;
    events.add(event);
  }
  return [...events];
}

/**
 * @param {Entry[]} entries By time.
 * @returns {Event[]} The latest first.
 */
export function fold(entries) {
  /** @type {Map<string, { first: Event, ids: Set<string> }>} */
  const groups = new Map();
  return withRepeats(entries).filter(event => {
    const [{ id, at, kind, state, by, why }] = event.entries;
    const key = [kind, state, by, kind === "node" || why, event.times, Number.isNaN(event.lastedMs)].join("\n");
    const { first, ids } = groups.get(key) ?? {};
    if (!first || !ids || ids.has(id) || at - first.entries[0].at > TOGETHER_MS || Math.abs(event.lastedMs - first.lastedMs) > TOGETHER_MS) {
      groups.set(key, { first: event, ids: new Set([id]) });
      return true;
    }
    first.entries.push(...event.entries);
    ids.add(id);
    return false;
  }).reverse();
}

// The states of a node or a service over time, from the log.

/** @import { Entry } from "./types.js" */
import { now } from "./api.js";
import { availabilityId } from "./changes.js";
import { log } from "./log.js";
import { cluster } from "./stream.js";

/** @typedef {{ at: number, state: string }[]} Timeline Each state lasts until the next one. The first one is at `-Infinity`. */

// The time for the first pass of a check, as in the daemon.
const START_MS = 60_000;

/**
 * Whether an endpoint was unhealthy only because its first check had not passed yet.
 * @param {Entry} entry
 */
export const isStart = entry => entry.state === "unhealthy" && !entry.why && (entry.next?.at ?? now()) - entry.at < START_MS;

/**
 * What an endpoint does for its service.
 * @param {string} state Of the endpoint.
 * @param {string} status Of its node.
 * @param {string | null | undefined} availability Of its node.
 */
export function useOf(state, status, availability) {
  if (state === "gone" || status === "gone" || status === "left") return "gone";
  if (state === "disabled") return "disabled";
  if (availability === "drain") return "drained";
  if (status === "down") return "down";
  if (state !== "enabled") return state;
  return status === "suspect" ? "suspect" : "usable";
}

/**
 * The state of a service in its strip. The daemon judges the present state.
 * @param {(use: string) => number} count The number of its endpoints with a use.
 */
export function stateOfService(count) {
  const hasFailed = count("unhealthy") + count("down") > 0;
  if (count("usable")) return hasFailed ? "degraded" : "ready";
  if (count("suspect")) return "suspect";
  if (hasFailed) return "down";
  return ["starting", "drained", "disabled"].find(count) ?? "gone";
}

/**
 * @param {string} id
 * @param {string} present The state of an object without entries.
 * @param {string} absent The state before the first entry.
 * @returns {Timeline}
 */
function recorded(id, present, absent) {
  const track = log.tracks.get(id);
  if (!track) return [{ at: -Infinity, state: present }];
  return [{ at: -Infinity, state: absent }, ...track.map(entry => ({ at: entry.at, state: isStart(entry) ? "starting" : entry.state }))];
}

/**
 * @param {Timeline[]} parts
 * @param {(states: string[], count: (state: string) => number) => string} judge Gets the states of the parts at one time.
 * @returns {Timeline}
 */
function combined(parts, judge) {
  const changes = parts.flatMap((steps, part) => steps.map(({ at, state }) => ({ at, state, part })));
  changes.sort((a, b) => a.at === b.at ? 0 : a.at - b.at);
  const states = parts.map(() => "");
  /** @type {Map<string, number>} */
  const counts = new Map();
  /** @param {string} state */
  const count = state => counts.get(state) ?? 0;

  /** @type {Timeline} */
  const steps = [];
  changes.forEach(({ at, state, part }, place) => {
    counts.set(states[part], count(states[part]) - 1);
    counts.set(state, count(state) + 1);
    states[part] = state;
    if (changes[place + 1]?.at === at) return;
    const judged = judge(states, count);
    if (judged !== steps.at(-1)?.state) steps.push({ at, state: judged });
  });
  return steps.length ? steps : [{ at: -Infinity, state: "gone" }];
}

/**
 * The status and the availability of a node.
 * @param {string} id
 */
function partsOfNode(id) {
  const member = cluster.members.get(id);
  return [recorded(id, member?.status ?? "gone", "gone"), recorded(availabilityId(id), member?.availability ?? "active", "active")];
}

/**
 * A state is unknown before the history begins, in its gaps, and while the page has no daemon.
 * @param {Timeline} timeline
 * @param {number} knownFrom
 */
function withGaps(timeline, knownFrom) {
  const gaps = [[-Infinity, knownFrom], ...log.gaps, ...cluster.isLive ? [] : [[cluster.heardAt, Infinity]]];
  const parts = gaps.map(([from, until]) => [{ at: from, state: "unknown" }, { at: until, state: "" }]);
  return combined([timeline, ...parts], ([state], count) => count("unknown") ? "unknown" : state);
}

/** @param {string} id */
export function timelineOfNode(id) {
  const states = combined(partsOfNode(id), ([status, availability]) => status === "ready" && availability === "drain" ? "drained" : status);
  return withGaps(states, log.nodesFrom);
}

/**
 * What some present endpoints of a service, and its former ones, have done for it.
 * @param {string} name
 * @param {string[]} present Their keys.
 */
function usesOf(name, present) {
  const former = [...log.endpointsOf.get(name) ?? []].filter(key => !cluster.endpoints.has(key));
  return [...present, ...former].map(key => {
    const own = recorded(key, cluster.endpoints.get(key)?.state ?? "gone", "gone");
    return combined([own, ...partsOfNode(key.split("/")[1])], ([state, status, availability]) => useOf(state, status, availability));
  });
}

/**
 * @param {string} name
 * @param {string[][]} servers The keys of its present endpoints, with alternatives in one list.
 */
export function timelineOfService(name, servers) {
  const uses = usesOf(name, servers.flat());
  // The rest are former endpoints.
  const alternatives = servers.map(keys => uses.splice(0, keys.length));
  const best = alternatives.flatMap(all => all.length === 1 ? all : [combined(all, (states, count) => ["usable", "suspect", "unhealthy"].find(count) ?? states[0])]);
  return withGaps(combined([...best, ...uses], (_, count) => stateOfService(count)), log.endpointsFrom);
}

/**
 * Whether one of these endpoints of a service is usable, and since when that is so.
 * @param {string} name
 * @param {string[]} present Their keys.
 */
export function lastTurnOf(name, present) {
  const steps = combined(usesOf(name, present), (uses, count) => count("usable") ? "usable" : count("gone") < uses.length ? "unusable" : "gone");
  const { at, state } = steps[steps.length - 1];
  return { at, isServed: state === "usable" };
}

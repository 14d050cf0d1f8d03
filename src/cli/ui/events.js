// The lists of events, in sentences: the last day, and the moment that a click on a strip has chosen.

/** @import { Part } from "./dom.js" */
/** @import { Event } from "./folding.js" */
/** @import { Entry } from "./types.js" */
import { lastClick } from "./actions.js";
import { SPANS, href, place } from "./address.js";
import { now } from "./api.js";
import { h, quote, textOf } from "./dom.js";
import { fold } from "./folding.js";
import { PAGE_GAP, countUntil, log } from "./log.js";
import { PAGE_ROWS, dotted, filtered, hasFilter, link, listOf, noMatch, nodeLink, paged, remark, section, time, toneOf } from "./parts.js";
import { cluster, hostname } from "./stream.js";
import { isStart } from "./timeline.js";
import { capitalised, clock, day, dayAndClock, duration } from "./words.js";

/** @typedef {(entry: Entry) => boolean} Choice */

// The entries of a list without a filter, at most.
const ENTRIES_MAX = 2000;
// The services that the event of a node names, at most.
const SHARES_MAX = 20;
// A moment reaches so far to each side, as a share of a strip.
const MOMENT_SHARE = 1 / 96;
const MOMENT_MS_MIN = 15_000;

/** @type {Record<string, string>} */
const CAUSES = {
  "probe-timeout": "no answer", reaped: "it was away for too long",
  replaced: "another node has taken over its address", spec: "an operator has removed it",
  // These say only how this node has learned of the change.
  gossip: "", sync: "", contact: "", refuted: "", returned: "", left: "", metadata: "", local: "",
};

/** @type {Record<string, string>} By kind and state. */
const PREDICATES = {
  "node left": "has left the cluster", "node gone": "is no longer listed",
  "setting drain": "is drained", "setting pause": "is paused", "setting active": "is active",
  "endpoint gone": "is removed", "service no usable endpoint": "has no usable endpoint",
  "register set": "is set", "register gone": "is deleted",
};

/**
 * The node that an entry belongs to.
 * @param {Entry} entry
 */
export const nodeIdOf = ({ kind, id, node }) => node ? id.split("/")[kind === "endpoint" ? 1 : 0] : "";

const LINKS = { link, nodeLink };
/** @type {typeof LINKS} The filter reads the sentences of a whole day, whose links would take too long to make. */
const NO_LINKS = { link: (_, name, text = name) => quote(text), nodeLink: (id, name = id) => quote(name) };

/**
 * @param {Entry} entry
 * @param {typeof LINKS} links
 * @returns {Part[]}
 */
function subject(entry, { link, nodeLink }) {
  const { kind, id, what, name, node, services: [service] = [] } = entry;
  if (kind === "service") return [link("service", service, name)];
  if (kind === "gap") return [`Gap on ${id === PAGE_GAP ? what : log.recorder || hostname(cluster.node)}`];
  if (!node) return [quote(capitalised(what))];
  const owner = nodeLink(nodeIdOf(entry), node);
  if (kind !== "endpoint") {
    const [, field, ...key] = id.split("/");
    return [owner, field === "label" && quote(`, label ${key.join("/")}`)];
  }

  // An entry of an earlier version has only its text.
  if (!name) return [service ? link("service", service, capitalised(what)) : quote(capitalised(what))];
  return [service ? link("service", service, name) : quote(name), " on ", owner];
}

/**
 * @param {Entry[]} entries Equal changes.
 * @returns {Part[]}
 */
export function sentence(entries, links = LINKS) {
  const [entry] = entries;
  const { kind, state } = entry;
  const isPlain = ["node", "endpoint", "service"].includes(kind);
  const predicate = isStart(entry) ? "is starting" : PREDICATES[`${kind} ${state}`] ?? (isPlain ? `is ${state}` : "");
  const agreed = entries.length > 1 ? predicate.replace(/^is/, "are").replace(/^has/, "have") : predicate;
  const noun = kind === "service" && entries.every(({ name }) => !name) && (entries.length > 1 ? "Services " : "Service ");
  return [noun, ...listOf(entries, entry => subject(entry, links)), ...agreed ? [` ${agreed}`] : [": ", quote(state)]];
}

/**
 * @param {Entry} entry
 * @returns {Part}
 */
export function reason({ kind, cause, announced, services = [], endpoint_counts: counts = [], why = "" }) {
  if (kind !== "node" || !cause) return why && quote(why);
  const shares = listOf(counts.map((count, place) => `${count} of ${services[place]}`), share => share, SHARES_MAX);
  const first = announced ? `announced ${announced}` : CAUSES[cause] ?? cause;
  const text = [first, counts.length > 0 && `unusable meanwhile: ${textOf(shares)}`].filter(Boolean).join("; ");
  return text && quote(text);
}

/** @param {Event} event */
function details({ entries: [entry, ...others], times, lastedMs }) {
  const { at, state, by, after, count, previous, node = "" } = entry;
  const click = state === "down" && lastClick(node, at);
  return dotted(
    by && ["by ", quote(by)],
    reason(others.length && entry.kind === "node" ? { ...entry, endpoint_counts: [], why: "" } : entry),
    click && `detected ${duration(at - click.at)} after the ${click.word}`,
    state === "down" && previous?.state === "suspect" && Number.isFinite(previous.at) && h("span.whole", {}, `suspect for ${duration(at - previous.at)}`),
    times > 1 && `${times} times`,
    lastedMs >= 0 && h("span.whole", {}, `lasted ${duration(lastedMs)}${times > 1 ? " in all" : ""}`),
    Boolean(count) && `the last of ${count} further changes in a minute`,
    after && `at some time after ${dayAndClock(Date.parse(after))}`);
}

/** @param {Entry} entry */
function toneOfEntry(entry) {
  const hasState = ["node", "endpoint", "service", "finding"].includes(entry.kind) || `${entry.kind} ${entry.state}` in PREDICATES;
  return hasState && entry.kind !== "register" ? toneOf(isStart(entry) ? "starting" : entry.state) : "none";
}

/**
 * @param {Event[]} events
 * @param {Choice} isMarked
 */
const eventList = (events, isMarked = () => false) => h("ol.events", {}, events.map(event => {
  const [entry] = event.entries;
  return h("li", { key: `${entry.id} ${entry.at} ${entry.state}`, class: event.entries.some(isMarked) && "marked" },
    h("div.when", {}, time(entry.at, clock(entry.at)), h("div", {}, day(entry.at))),
    h("div.what", { class: toneOfEntry(entry) }, h("div", {}, sentence(event.entries)), h("div.dim", {}, details(event))));
}));

/**
 * The events whose visible text matches the filter. An event about several objects keeps those that match, also if its sentence has no room for them.
 * @param {Event[]} events
 * @returns {Event[]}
 */
function matching(events) {
  if (!hasFilter()) return events;
  return events.flatMap(event => {
    const [{ at }] = event.entries;
    const around = [clock(at), day(at), textOf(details(event))];
    const own = filtered(event.entries, entry => [textOf(sentence([entry], NO_LINKS)), ...entry.services ?? [], ...around]);
    if (own.length > 0) return [{ ...event, entries: own }];
    return event.entries.length > 1 ? filtered([event], ({ entries }) => [textOf(sentence(entries, NO_LINKS)), ...around]) : [];
  });
}

/**
 * The events of the last day.
 * @param {string} title
 * @param {Choice} isWanted
 */
export function eventSection(title, isWanted = () => true, first = PAGE_ROWS) {
  const entries = log.entries.slice(countUntil(now() - SPANS[0].ms)).filter(isWanted);
  const read = hasFilter() ? entries : entries.slice(-ENTRIES_MAX);
  const [events, more] = paged("events", matching(fold(read)), first);
  const other = events.length ? "other " : "";
  const none = hasFilter() ? noMatch(`${other}event of the last day`) : `No ${other}change in the last day.`;
  const end = read.length < entries.length ? "'gossipctl history' has earlier changes." : none;
  return section("events", title, null, eventList(events), more || remark(log.error ? `The history is not available: ${log.error}` : end));
}

/**
 * The events of the whole cluster around the moment in the address.
 * @param {Choice} isOwn Whether an entry is about the object of the view.
 */
export function momentSection(isOwn) {
  const { at, span } = place;
  if (at === null) return null;
  const reachMs = Math.max(MOMENT_MS_MIN, span.ms * MOMENT_SHARE);
  const around = matching(fold(log.entries.slice(countUntil(at - reachMs), countUntil(at + reachMs))));
  // Among too many events, those of the object and the nearest ones stay.
  /** @param {Event} event */
  const distance = ({ entries }) => Math.abs(entries[0].at - at) + (entries.some(isOwn) ? 0 : reachMs);
  const kept = new Set([...around].sort((a, b) => distance(a) - distance(b)).slice(0, PAGE_ROWS));
  const events = around.filter(event => kept.has(event));

  /**
   * @param {string} word
   * @param {number | null} to
   */
  const go = (word, to) => h("a.button", { href: href({ ...place, at: to }) }, word);
  const scope = `in the whole cluster from ${clock(at - reachMs)} to ${clock(at + reachMs)}`;
  const isUnknown = at < log.nodesFrom || log.gaps.some(([from, until]) => from <= at && at < until);
  return section("moment", ["Around ", time(at)], h("div.buttons", {}, go("Earlier", at - 2 * reachMs), go("Later", at + 2 * reachMs), go("Close", null)),
    remark(events.length ? `Events ${scope}.` : hasFilter() ? noMatch(`event ${scope}`) : `No event ${scope}.`,
      around.length > kept.size && " Only the nearest are shown.", isUnknown && " This node did not see the cluster at that time."),
    eventList(events, isOwn));
}

// A strip shows a timeline. Each state has its own height and pattern beside its colour. A click leads to the events of that moment.

/** @import { Place } from "./address.js" */
/** @import { Timeline } from "./timeline.js" */
import { SPANS, href, place } from "./address.js";
import { now } from "./api.js";
import { h } from "./dom.js";
import { toneOf } from "./parts.js";
import { dayAndClock, duration, minute } from "./words.js";

// Shorter pieces of one state share a place.
const PLACES = 400;
// A click so near to a change means that change.
const SNAP_PX = 12;

/** @typedef {{ from: number, until: number, state: string }} Piece */

/** @param {number} share */
const percent = share => `${Math.round(share * 10_000) / 100}%`;

/** @param {string} state */
const classOf = state => state === "unknown" ? state : toneOf(state);

/**
 * @param {Timeline} timeline
 * @param {number} begin
 * @param {number} end
 * @returns {Piece[]}
 */
function piecesOf(timeline, begin, end) {
  const all = timeline.map(({ at, state }, step) => ({ from: at, until: Math.min(timeline[step + 1]?.at ?? end, end), state }));
  return all.filter(({ from, until, state }) => until > begin && from < Infinity && !["gone", "left"].includes(state));
}

/**
 * @param {Piece[]} pieces
 * @param {number} placeMs
 */
function thinned(pieces, placeMs) {
  /** @type {Map<string, Piece>} */
  const last = new Map();
  return pieces.map(piece => ({ ...piece })).filter(piece => {
    const before = last.get(piece.state);
    if (before && piece.until - before.from < placeMs) {
      before.until = piece.until;
      return false;
    }
    last.set(piece.state, piece);
    return true;
  });
}

/**
 * The strip in words.
 * @param {Piece[]} pieces
 * @param {number} begin
 */
function summary(pieces, begin) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const { from, until, state } of pieces) sums.set(state, (sums.get(state) ?? 0) + until - Math.max(from, begin));
  return [...sums].map(([state, ms]) => `${state} ${duration(ms)}`).join(", ");
}

/**
 * @param {Timeline} timeline
 * @param {Pick<Place, "view" | "name">} target
 * @param {string} name
 */
export function strip(timeline, target, name) {
  const end = now();
  const begin = end - place.span.ms;
  const pieces = piecesOf(timeline, begin, end);
  const troubles = pieces.filter(({ from, state }) => from > begin && state !== "ready");
  /** @param {number} at */
  const shareOf = at => (Math.max(at, begin) - begin) / place.span.ms;

  /** @param {MouseEvent} event */
  const onclick = event => {
    // The keyboard follows the link, which leads to the latest trouble.
    if (!event.detail || !(event.currentTarget instanceof HTMLElement) || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    const { left, width } = event.currentTarget.getBoundingClientRect();
    const at = begin + (event.clientX - left) / width * place.span.ms;
    /** @param {Piece[]} candidates */
    const nearest = candidates => candidates.map(({ from }) => from)
      .filter(from => Math.abs(from - at) <= SNAP_PX / width * place.span.ms).sort((a, b) => Math.abs(a - at) - Math.abs(b - at))[0];
    location.hash = href({ ...target, at: nearest(troubles) ?? nearest(pieces) ?? at });
  };

  const label = `${name} in the last ${place.span.title}: ${summary(pieces, begin)}`;
  const isMarked = place.at !== null && place.at >= begin && place.view === target.view;
  return h("a.strip", { href: href({ ...target, at: troubles.at(-1)?.from ?? null }), "aria-label": label, onclick },
    thinned(pieces, place.span.ms / PLACES).map(({ from, until, state }) => {
      const title = from > begin ? `${state} from ${dayAndClock(from)}, for ${duration(until - from)}` : `${state} until ${dayAndClock(until)}`;
      // From the right, so that a short piece at the end has room for its least width.
      const style = { right: percent(1 - shareOf(until)), width: percent(shareOf(until) - shareOf(from)) };
      return h("i", { class: classOf(state), title: until === end && from <= begin ? state : title, style });
    }),
    isMarked && h("b", { style: { left: percent(shareOf(place.at ?? 0)) } }));
}

/** The times above the strips. */
export function axis() {
  const { ms, tickMs, title } = place.span;
  const begin = now() - ms;
  const offsetMs = new Date(begin).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (let at = Math.ceil((begin - offsetMs) / tickMs) * tickMs + offsetMs; at < begin + ms; at += tickMs) {
    const share = (at - begin) / ms;
    const isEven = Math.round((at - offsetMs) / tickMs) % 2 === 0;
    // A narrow axis has no room for each time, nor for a time near its end.
    const kind = `${isEven ? "even" : "odd"} ${share < 0.07 || share > 0.82 ? "outer" : "inner"}`;
    if (share > 0.02 && share < 0.95) ticks.push(h("span", { class: kind, style: { left: percent(share) } }, minute(at)));
  }
  return h("div.axis", { role: "img", "aria-label": `The last ${title}` }, ticks, h("span.now", { key: "now" }, "now"));
}

/** The choice of the time that the strips cover. */
export const spanChoice = () => h("nav.spans", { "aria-label": "Time of the strips" },
  SPANS.map(span => h("a", { href: href({ ...place, span }), "aria-current": span === place.span && "true" }, span.title)));

/** @param {"node" | "service"} kind */
export function legend(kind) {
  const words = kind === "node"
    ? { good: "ready", warn: "suspect", bad: "down", planned: "drained" }
    : { good: "ready", warn: "degraded", bad: "down", planned: "drained or disabled" };
  const keys = Object.entries({ ...words, unknown: "not known here" });
  return h("p.legend", {}, keys.map(([tone, word]) => h("span", {}, h("span.strip", {}, h("i", { class: tone })), word)));
}

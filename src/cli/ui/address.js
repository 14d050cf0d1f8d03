// The part of the page's address after `#`, which says what the page shows: `#node=swarm2&span=1h&at=2026-11-23T03:00:00.000Z`.

import { isDev } from "./api.js";

const VIEWS = ["node", "service", "network", "nodes", "services", "networks", "events"];
/** The times that a strip can cover. */
export const SPANS = [
  { word: "24h", title: "24 h", ms: 86_400_000, tickMs: 6 * 3_600_000 },
  { word: "1h", title: "1 h", ms: 3_600_000, tickMs: 15 * 60_000 },
  { word: "5m", title: "5 min", ms: 300_000, tickMs: 60_000 },
];
// The cluster of `gossipd dev` has only just begun.
let defaultSpan = SPANS[isDev ? 2 : 0];
let isFitted = false;

/**
 * @typedef {object} Place
 * @property {string} view
 * @property {string} name Of the node, service or network.
 * @property {string} state The list has only the objects in this state.
 * @property {number | null} at The moment whose events are shown.
 * @property {typeof SPANS[number]} span
 */

/** @returns {Place} */
function read() {
  const params = new URLSearchParams(location.hash.slice(1));
  const view = VIEWS.find(view => params.has(view)) ?? "overview";
  const at = Date.parse(params.get("at") ?? "");
  return {
    view,
    name: params.get(view) ?? "",
    state: params.get("state") ?? "",
    at: at > 0 && at < Date.UTC(9999) ? at : null,
    span: SPANS.find(span => span.word === params.get("span")) ?? defaultSpan,
  };
}

export let place = read();
addEventListener("hashchange", () => { place = read(); });

/**
 * Chooses the shortest span that covers the history, unless the address names a span. Only the first call counts, so that no strip changes
 * its scale under the reader.
 * @param {number} historyMs
 */
export function fitSpan(historyMs) {
  if (isFitted) return;
  isFitted = true;
  defaultSpan = SPANS.filter(span => span.ms >= historyMs).at(-1) ?? SPANS[0];
  place = read();
}

/**
 * The address of another place. The span stays.
 * @param {Partial<Place>} wanted
 */
export function href({ view = "overview", name, state, at, span = place.span }) {
  const parts = [
    name ? `${view}=${encodeURIComponent(name)}` : view,
    state && `state=${encodeURIComponent(state)}`,
    span !== defaultSpan && `span=${span.word}`,
    at && `at=${new Date(at).toISOString()}`,
  ];
  return `#${parts.filter(Boolean).join("&")}`;
}

// The small parts that all views are made of.

/** @import { Part, Tag } from "./dom.js" */
import { href, place } from "./address.js";
import { byId, h, quote } from "./dom.js";
import { redraw } from "./frames.js";
import { cluster, hostname } from "./stream.js";
import { age, date, dayAndClock, number } from "./words.js";

const NAMES_MAX = 5;
const VALUE_CHARS_MAX = 120;
// A list shows so many further rows with each click.
export const PAGE_ROWS = 100;

/** @type {Record<string, string[]>} Each tone has its own shape and its own colour. Other states have the tone `warn`. */
const TONES = {
  bad: ["down", "ended", "problem", "unhealthy", "no usable endpoint"],
  good: ["ready", "usable", "running", "enabled", "active"],
  planned: ["drained", "drain", "paused", "pause", "disabled", "starting"],
  none: ["left", "gone", "complete", "exempt", "unknown", "note"],
};

/** @param {string} state */
export const toneOf = state => Object.keys(TONES).find(tone => TONES[tone].includes(state)) ?? "warn";

/**
 * @param {string} state
 * @param {string} word
 */
export const badge = (state, word = state) => h("span.state", { class: toneOf(state) }, word);

/**
 * A node has its host name in the address, unless another node has the name, too.
 * @param {string} id
 */
export function nodeReference(id, name = hostname(id)) {
  for (const other of cluster.members.values()) if (other.hostname === name && other.id !== id) return id;
  return name;
}

/**
 * @param {string} view
 * @param {string} name
 * @param {string} text
 */
export const link = (view, name, text = name) => h("a", { href: href({ view, name }) }, quote(text));

/** @param {string} id */
export const nodeLink = (id, name = hostname(id)) => link("node", nodeReference(id, name), name);

/**
 * The first items, with commas between them.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => Part | Part[]} show
 */
export function listOf(items, show, max = NAMES_MAX) {
  const named = items.slice(0, max).flatMap((item, at) => [at > 0 && ", ", ...[show(item)].flat()]);
  return [...named, items.length > max && ` and ${number(items.length - max)} more`];
}

/** @param {number} at */
export const time = (at, text = dayAndClock(at)) => h("time", { datetime: new Date(at).toISOString(), title: date(at) }, text);

/**
 * Nothing, if the time is not known.
 * @param {number} at
 */
export const forTime = at => Number.isFinite(at) && time(at, `for ${age(at)}`);

/**
 * @param {(Part | Part[])[]} parts
 * @returns {Part[]}
 */
export const dotted = (...parts) => parts.filter(Boolean).flatMap((part, at) => [at > 0 && " · ", ...[part].flat()]);

/**
 * @param {string} id
 * @param {Part | Part[]} title
 * @param {Part | Part[]} tools Beside the title.
 * @param {(Part | Part[])[]} content
 */
export const section = (id, title, tools, ...content) =>
  h("section", { id, key: id, "aria-labelledby": `${id}-title` }, h("div.head", {}, h("h2", { id: `${id}-title` }, title), tools), ...content);

/**
 * @param {string} kind
 * @param {[string, Part | Part[]][]} columns The class and the title of each.
 * @param {Tag[]} rows
 */
export const table = (kind, columns, rows) => rows.length > 0 && h("table", { class: kind, role: "table" },
  h("thead", {}, h("tr", { role: "row" }, columns.map(([name, title]) => h("th", { class: name, role: "columnheader" }, title)))),
  h("tbody", {}, rows));

/**
 * The roles stay when the style of a phone lays out a table in another way.
 * @param {string} key
 * @param {[string, ...(Part | Part[])[]][]} cells The class and the content of each.
 */
export const row = (key, ...cells) =>
  h("tr", { key, role: "row" }, cells.map(([name, ...content]) => h("td", { class: name, role: "cell" }, ...content)));

/** @param {[string, Part | Part[]][]} pairs Those without a value are left out. */
export const facts = pairs =>
  h("dl", {}, pairs.filter(([, value]) => [value].flat().some(Boolean)).map(([name, value]) => h("div", { key: name }, h("dt", {}, name), h("dd", {}, value))));

/** @param {[string, string][]} labels */
export const chips = labels => labels.map(([key, value]) => {
  const shown = value.length > VALUE_CHARS_MAX ? `${value.slice(0, VALUE_CHARS_MAX)}…` : value;
  return h("span.chip", { key, title: shown !== value && value }, quote(key), "=", quote(shown));
});

/** @param {(Part | Part[])[]} text */
export const remark = (...text) => h("p.dim", {}, ...text);

export const filterInput = /** @type {HTMLInputElement} */ (byId("filter"));

const filterWords = () => filterInput.value.toLowerCase().split(" ").filter(Boolean);

export const hasFilter = () => filterWords().length > 0;

/**
 * The sentence for a list that the filter, or the choice of a state, has emptied.
 * @param {string} noun
 */
export const noMatch = noun => hasFilter() ? `No ${noun} matches the filter "${filterInput.value.trim()}".` : `No ${noun} matches.`;

/**
 * The items that have each word of the filter.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => (string | null | undefined)[]} textsOf
 */
export function filtered(items, textsOf) {
  const words = filterWords();
  return words.length === 0 ? items : items.filter(item => {
    const text = textsOf(item).join(" ").toLowerCase();
    return words.every(word => text.includes(word));
  });
}

/** @type {Map<string, number>} The further rows that the user has asked for, by list. */
const furtherRows = new Map();

/**
 * The first items of a list, and the button for more. Only these rows exist in the document, which keeps a large cluster quick.
 * @template T
 * @param {string} list
 * @param {T[]} items
 * @returns {[T[], Part]}
 */
export function paged(list, items, first = PAGE_ROWS) {
  const key = `${place.view} ${place.name} ${list}`;
  const further = furtherRows.get(key) ?? 0;
  const rest = items.length - first - further;
  const onclick = () => {
    furtherRows.set(key, further + PAGE_ROWS);
    redraw();
  };
  const words = rest > PAGE_ROWS ? `Show ${PAGE_ROWS} more of ${number(rest)}` : `Show ${rest} more`;
  return [items.slice(0, first + further), rest > 0 && h("button.more", { onclick }, words)];
}

/**
 * The number of items in each state. Each number leads to a list of these items, and from there back to all.
 * @param {string} view
 * @param {Pick<import("./model.js").Node, "state">[]} items Sorted by state.
 */
export function stateCounts(view, items) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { state } of items) counts.set(state, (counts.get(state) ?? 0) + 1);
  if (place.state && !counts.has(place.state)) counts.set(place.state, 0);
  return h("div.counts", {}, [...counts].map(([state, count]) => {
    const isChosen = place.state === state;
    return h("a", { key: state, href: href({ view, state: isChosen ? "" : state }), "aria-current": isChosen && "true" }, badge(state, `${number(count)} ${state}`));
  }));
}

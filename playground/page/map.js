// Regions, nodes and links: what one node lists, beside what is true.
import { $, button, element, fill, setAttribute, setText } from "./dom.js";

const SYMBOLS = { ready: "●", suspect: "?", down: "✕", left: "–", drained: "◐", detour: "↷", unlisted: "·" };
const BELIEFS = { detour: "reachable by a detour", unlisted: "not listed" };
const TRUTHS = { crash: "off", kill: "killed", pause: "paused", freeze: "paused", leave: "left", reboot: "reboots", lies: "liar", "restart-announced": "restarts" };
// More regions get no links: their number grows with the square.
const LINKED_MAX = 8;
// Up to so many nodes of a region stand in a circle.
const CIRCLE_MAX = 10;
const DIFFERENCES_MAX = 4;
let tiles = [], links = [];

// Arrow keys move between the nodes of a region, so that the tab key needs one step for all of them.
function moveFocus({ key, target, currentTarget }) {
  const step = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 }[key], all = [...currentTarget.children];
  const next = all[all.indexOf(target) + step];
  if (!next) return true;
  [target.tabIndex, next.tabIndex] = [-1, 0];
  next.focus();
  return false;
}

// `choose` gets { node }, { region } or { link }.
export function buildMap(regions, choose) {
  [tiles, links] = [[], []];
  const cards = regions.map(region => {
    const nodes = element("div", "", region.nodes.length <= CIRCLE_MAX && regions.length <= 3 ? "nodes circle" : "nodes");
    region.nodes.forEach((node, place) => {
      const [symbol, truth] = [element("b"), element("small")], tile = button("", () => choose({ node }));
      tile.append(element("span", "", "", symbol, ` ${node.selector.startsWith('"') ? place + 1 : node.host}`), truth);
      tile.tabIndex = place ? -1 : 0;
      tile.style.setProperty("--turn", `${place / region.nodes.length}turn`);
      nodes.append(tile);
      tiles[node.host] = { node, tile, symbol, truth };
    });
    nodes.onkeydown = moveFocus;
    return element("div", "", "region", button(region.name, () => choose({ region }), "name"), nodes);
  });
  for (let distance = 1; distance < regions.length && regions.length <= LINKED_MAX; distance++) {
    regions.slice(0, -distance).forEach((one, from) => {
      const link = { from, to: from + distance, one, other: regions[from + distance] };
      const shown = button("", () => choose({ link })), line = element("div", "", "link", shown);
      // From the middle of one region to the middle of the other.
      line.style.gridColumn = `${2 * from + 2} / ${2 * link.to + 2}`;
      links.push({ link, shown, line });
    });
  }
  $("map").style.setProperty("--halves", 2 * Math.min(regions.length, LINKED_MAX));
  $("map").replaceChildren(...cards, ...links.map(({ line }) => line));
}

export const faultsOfNode = (picture, host) => picture.faults.filter(fault => fault.hosts.includes(host));
export const faultsOfLink = (picture, { from, to }) => picture.faults.filter(fault => fault.ways.some(way => way.includes(from) && way.includes(to)));

// What is true of a node and what is listed, each as a word.
export function stateOf(picture, host) {
  const { runs, is_drained: isDrained, listed } = picture.nodes[host];
  const words = faultsOfNode(picture, host).map(({ kind, isDeaf }) => isDeaf ? "deaf" : TRUTHS[kind] ?? kind);
  const isStopped = !runs || words.includes("paused");
  const truth = [...new Set([...words, ...isDrained ? ["drained"] : []])].join(", ") || (runs ? "" : "off");
  // The event stream of a node does not tell its own start.
  let belief = listed?.status ?? (runs && host === picture.observer ? "ready" : "unlisted");
  if (belief === "ready") belief = listed?.availability === "drain" ? "drained" : listed?.is_unreached ? "detour" : belief;
  const looksGone = ["suspect", "down", "left"].includes(belief);
  const differs = belief !== "unlisted" && (looksGone ? !isStopped : isStopped || isDrained !== (belief === "drained"));
  return { belief, truth, differs, words: `listed as ${BELIEFS[belief] ?? belief}; in truth: ${isStopped ? truth : `it runs${truth && ` (${truth})`}`}` };
}

// The centre of each host's node, from the corner of the map.
export function placesOf(picture) {
  const corner = $("stage").getBoundingClientRect();
  return tiles.map(({ node, tile }) => {
    const { x, y, width, height } = tile.getBoundingClientRect();
    return { name: node.name, runs: picture.nodes[node.host].runs, x: x + width / 2 - corner.x, y: y + height / 2 - corner.y };
  });
}

// The hosts in `knowing` light up.
export function drawMap(picture, knowing) {
  const { observer } = picture, differences = new Map();
  for (const { node, tile, symbol, truth } of tiles.filter(Boolean)) {
    const state = stateOf(picture, node.host);
    setText(symbol, SYMBOLS[state.belief]);
    setText(truth, state.truth.split(",")[0] || (knowing.has(node.host) ? "knows" : node.host === observer ? "viewer" : ""));
    const marks = { differs: state.differs, observer: node.host === observer, knows: knowing.has(node.host), faulty: state.truth, liar: state.truth.includes("liar") };
    setAttribute(tile, "class", ["node", state.belief, ...Object.keys(marks).filter(mark => marks[mark])].join(" "));
    setAttribute(tile, "aria-label", `${node.name}: ${state.words}`);
    if (state.differs) differences.set(state.words, [...differences.get(state.words) ?? [], node.name]);
  }
  const names = all => all.length > 3 ? `${all[0]} and ${all.length - 1} more` : all.join(", ");
  const lines = picture.nodes[observer].runs ? [...differences].map(([words, all]) => `${names(all)}: ${words}.`) : ["This node does not run. Choose another one."];
  fill($("differences"), lines.slice(0, DIFFERENCES_MAX), all => all.map(line => element("li", line)));

  for (const { link, shown, line } of links) {
    const { from, to, one, other } = link, faults = faultsOfLink(picture, link);
    const direction = ({ ways }) => {
      const [there, back] = [[from, to], [to, from]].map(way => ways.some(hit => `${hit}` === `${way}`));
      return there && back ? "" : there ? " →" : " ←";
    };
    const words = faults.map(fault => fault.kind + direction(fault)).join(", ");
    setText(shown, `${one.name} – ${other.name}: ${words ? `✕ ${words}` : `${one.rtt_ms[to]} ms`}`);
    setAttribute(line, "class", faults.length ? "link broken" : "link");
  }
}

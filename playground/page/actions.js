// What a click on a node, a region or a link offers. Each action is an event for the file, or the end of one.
import { faultsOfLink, faultsOfNode, stateOf } from "./map.js";

const ENDS = { crash: "Power on", kill: "Start the process", pause: "Resume" };
const add = (label, kind, ...lines) => ({ label, change: "add_event", what: [`kind = "${kind}"`, ...lines, ""].join("\n") });
const ends = faults => faults.filter(({ kind }) => !["leave", "reboot"].includes(kind)).map(({ kind, event }) => ({ label: ENDS[kind] ?? `End the ${kind}`, change: "end_event", what: event }));

const ofNetwork = (...where) => [
  add("Cut", "cut", ...where),
  add("Delay by 200 ms", "delay", ...where, "delay_us = 200_000"),
  add("Lose 30 % of the packets", "loss", ...where, "ppm = 300_000"),
];

function ofNode({ name, host, selector }, picture) {
  const hosts = `hosts = ${selector}`, { runs, is_drained: isDrained } = picture.nodes[host];
  const ofProcess = [
    add("Power off", "crash", hosts),
    add("Kill the process", "kill", hosts),
    add("Pause the process", "pause", hosts),
    ...ofNetwork(hosts),
    add("Make it deaf", "cut", hosts, 'from = "all"', `to = ${selector}`),
    add("Let it lie", "lies", hosts, "every_us = 500_000"),
  ];
  const drain = add(isDrained ? "Activate" : "Drain", "set-spec", hosts, `availability = "${isDrained ? "active" : "drain"}"`);
  const actions = [...ends(faultsOfNode(picture, host)), ...runs ? ofProcess : [], drain, { label: "See what it sees", observer: host }];
  return { title: name, state: stateOf(picture, host).words, actions };
}

function ofRegion({ name, selector, nodes }, picture) {
  const hosts = `hosts = ${selector}`, faults = picture.faults.filter(fault => nodes.every(({ host }) => fault.hosts.includes(host)));
  return { title: name, state: "all nodes of the region", actions: [...ends(faults), add("Power off", "crash", hosts), ...ofNetwork(hosts)] };
}

function ofLink(link, picture) {
  const { one, other } = link, way = (from, to) => [`from = ${from.selector}`, `to = ${to.selector}`];
  const oneWay = [[one, other], [other, one]].map(([from, to]) => add(`Cut from ${from.name} to ${to.name} only`, "cut", ...way(from, to)));
  const actions = [...ends(faultsOfLink(picture, link)), ...ofNetwork(...way(one, other), "both = true"), ...oneWay];
  return { title: `${one.name} – ${other.name}`, state: "the link between both regions", actions };
}

export const menuOf = ({ node, region, link }, picture) => node ? ofNode(node, picture) : region ? ofRegion(region, picture) : ofLink(link, picture);

const PLACES = [["paris", { "new-york": 85, tokyo: 230, sydney: 280 }], ["new-york", { tokyo: 160, sydney: 200 }], ["tokyo", { sydney: 110 }], ["sydney", {}]];

// The file of a cluster without events.
export function newFile(count, nodes, lossPpm) {
  const places = PLACES.slice(0, count), names = places.map(([name]) => name);
  const regions = places.map(([name, rtt]) => {
    const others = Object.entries(rtt).filter(([other]) => names.includes(other)).map(([other, ms]) => `${other} = ${ms}`);
    return `\n[[region]]\nname = "${name}"\nnodes = ${nodes}\nmanagers = 1\n${others.length ? `rtt_ms = { ${others.join(", ")} }\n` : ""}`;
  });
  return `about = "Your own cluster"\nprofile = "patient"\nseconds = 180\n\n[recovery]\nat_ms = 170_000   # all faults end\n\n[network]\nloss_ppm = ${lossPpm}\n${regions.join("")}`;
}

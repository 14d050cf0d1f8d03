// The list of nodes, and the view of one node.

/** @import { Model, Node } from "./model.js" */
/** @import { Entry, Member } from "./types.js" */
import { buttonsOf } from "./actions.js";
import { href, place } from "./address.js";
import { availabilitySetting } from "./changes.js";
import { h, quote } from "./dom.js";
import { endpointSection, networkReference } from "./endpoints.js";
import { eventSection, momentSection, nodeIdOf } from "./events.js";
import { log } from "./log.js";
import { PAGE_ROWS, badge, chips, dotted, facts, filtered, forTime, link, listOf, noMatch, nodeReference, paged, remark, row, section, stateCounts, table, time } from "./parts.js";
import { polled } from "./polls.js";
import { hostname } from "./stream.js";
import { axis, legend, spanChoice, strip } from "./strip.js";
import { timelineOfNode } from "./timeline.js";
import { counted, date } from "./words.js";

/** @param {Member} member */
const reasonOf = member => member.availability === "active" ? "" : availabilitySetting(member)?.reason ?? "";

/** @param {Member} member */
function roundTrip(member) {
  const us = polled.roundTrips.get(member.id);
  return us && member.status === "ready" ? `${(us / 1000).toFixed(2)} ms` : "";
}

/** @param {Member} member */
const availabilityWord = member => ({ drain: "drained", pause: "paused" })[member.availability ?? ""];

/** @param {Node} node */
function note({ member, state, since, outages }) {
  // A worse state hides the availability.
  const availability = availabilityWord(member);
  return dotted(forTime(since), availability !== state && availability, reasonOf(member) && quote(reasonOf(member)),
    state === "ready" && outages > 0 && counted(outages, "outage"));
}

/** @param {Node} node */
function nodeRow(node) {
  const { member, name, state } = node;
  const target = { view: "node", name: nodeReference(member.id, name) };
  const about = dotted(member.address?.replace(/:7946$/, ""), member.role === "manager" && "manager", place.view === "nodes" && (member.self ? "this node" : roundTrip(member)));
  return row(member.id,
    ["name", h("a", { href: href(target) }, quote(name)), h("div.dim.about", {}, about)],
    ["status", badge(state), h("div.dim", { title: reasonOf(member) }, note(node))],
    ["day", strip(timelineOfNode(member.id), target, name)],
    ["actions", buttonsOf(member)]);
}

/** @param {Model} model */
export function nodeSection({ nodes }, first = PAGE_ROWS) {
  const matching = filtered(nodes, ({ name, state, member }) => [name, state, member.address, member.role, member.version, member.availability,
    availabilityWord(member), reasonOf(member), ...Object.entries({ ...member.daemon_labels, ...member.labels }).map(label => label.join("="))]);
  const [shown, more] = paged("nodes", matching.filter(node => !place.state || node.state === place.state), first);
  const rows = table("strips", [["name", "Node"], ["status", "State"], ["day", axis()], ["actions", "Actions"]], shown.map(nodeRow));
  return section("nodes", "Nodes", [stateCounts("nodes", nodes), spanChoice()],
    rows ? [rows, h("div.foot", {}, more, spanChoice(), legend("node"))] : remark(nodes.length ? noMatch("node") : "No node is known."));
}

/**
 * @param {Member} member
 * @param {Model} model
 */
function factsOf(member, { networks }) {
  const { protocol, platform, capacity, services_agent, joined_at, certificate_expires_at } = member;
  const setting = availabilitySetting(member);
  const own = networks.filter(network => network.nodes.includes(member.id));
  return facts([
    ["Address", dotted(member.address, member.self ? "this node" : roundTrip(member) && `round trip ${roundTrip(member)}`)],
    ["Role", member.role],
    ["Availability", dotted(member.availability, setting && ["by ", quote(hostname(setting.by)), " at ", time(Date.parse(setting.at))], setting?.reason && quote(setting.reason))],
    ["Versions", dotted(member.version && ["gossipd ", quote(member.version)], Boolean(services_agent) && `services agent 0.${services_agent}`,
      protocol && `protocols ${protocol.oldest} to ${protocol.latest}`)],
    ["Machine", dotted(platform && quote(`${platform.os}/${platform.arch}`), capacity && counted(capacity.cpus, "processor"),
      capacity && h("span.whole", {}, `${(capacity.memory_bytes / 2 ** 30).toFixed(1)} GiB`))],
    ["Networks", listOf(own, network => link("network", networkReference(network, networks), network.name), PAGE_ROWS)],
    ["Labels", chips(Object.entries(member.labels ?? {}))],
    ["Daemon labels", chips(Object.entries(member.daemon_labels ?? {}))],
    ["Metadata", chips(Object.entries(member.metadata ?? {}))],
    ["Joined", joined_at && date(Date.parse(joined_at))],
    ["Certificate", certificate_expires_at && `until ${date(Date.parse(certificate_expires_at))}`],
    ["Id", member.id],
  ]);
}

/**
 * The node in the address. It may be a former member.
 * @param {Model} model
 */
export function nodeView(model) {
  // Of several nodes with one name, the healthiest is the present machine.
  const named = model.nodes.filter(node => [node.member.id, node.name].includes(place.name));
  const node = named.filter(node => node.state !== "left").at(-1) ?? named.at(-1);
  const former = node ? undefined : log.entries.filter(entry => entry.kind === "node" && [entry.id, entry.node].includes(place.name)).at(-1);
  const id = node?.member.id ?? former?.id;
  const name = node?.name ?? former?.node ?? place.name;
  if (!id) return [section("subject", ["Node ", quote(name)], null, remark("This node knows no node with this name or id."))];

  /** @param {Entry} entry */
  const isOwn = entry => nodeIdOf(entry) === id;
  const state = h("div.now", {}, badge(node?.state ?? "gone"), node && h("span.dim", {}, note(node)));
  return [
    section("subject", ["Node ", quote(name)], [state, node && buttonsOf(node.member), spanChoice()],
      axis(), strip(timelineOfNode(id), { view: "node", name: place.name }, name), legend("node")),
    momentSection(isOwn),
    h("div.columns", {},
      h("div", {}, node && endpointSection(model.instances.filter(({ endpoint }) => endpoint.node === id), model),
        node && section("facts", "Details", null, factsOf(node.member, model))),
      eventSection("History", entry => isOwn(entry) || entry.kind === "gap", 20)),
  ];
}

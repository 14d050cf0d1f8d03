// The list of networks, and the view of one network.

/** @import { Model, Network } from "./model.js" */
/** @import { Conflict } from "./types.js" */
import { place } from "./address.js";
import { h, quote } from "./dom.js";
import { endpointSection, networkReference } from "./endpoints.js";
import { PAGE_ROWS, badge, dotted, facts, filtered, link, listOf, noMatch, nodeLink, paged, remark, row, section, table } from "./parts.js";
import { cluster, endpointKey, hostname } from "./stream.js";
import { counted, natural } from "./words.js";

/** @param {Network} network */
const isAttached = network => network.nodes.includes(cluster.node);

/**
 * Only attached nodes have the endpoints and the conflicts of a network.
 * @param {Network} network
 */
function stateOf(network) {
  if (!isAttached(network)) return badge("unknown", "not attached here");
  return network.conflicts.length ? badge("warning", counted(network.conflicts.length, "conflict")) : badge("ready", "no conflict");
}

/** @param {Network} network */
function sizeOf(network) {
  const others = network.instances.filter(({ endpoint }) => !endpoint.service).length;
  return dotted(counted(network.nodes.length, "node"),
    isAttached(network) && counted(network.instances.length, "endpoint") + (others ? `, ${others} without a service` : ""));
}

/** @param {Model} model */
export function networkSection({ networks }) {
  const [shown, more] = paged("networks", filtered(networks, ({ name, id }) => [name, id]));
  const rows = shown.map(network => row(network.id,
    ["name", link("network", networkReference(network, networks), network.name)], ["status", stateOf(network)], ["size", sizeOf(network)]));
  return section("networks", "Networks", null,
    table("networks", [["name", "Network"], ["status", "Addresses"], ["size", "Members"]], rows) || remark(noMatch("network")), more);
}

/** @param {Conflict} conflict */
function conflictRow({ network, address, services, endpoints }) {
  const claimants = [
    ...services.map(id => ["service ", quote(id)]),
    ...endpoints.map(({ node, id }) => [quote(cluster.endpoints.get(endpointKey({ network, node, id }))?.task ?? id), " on ", nodeLink(node)]),
  ];
  return row(address, ["name", badge("warning", address)], ["owner", h("span.lead", {}, "owned by "), claimants[0]],
    ["others", h("span.lead", {}, "also used by "), listOf(claimants.slice(1), claimant => claimant)]);
}

/** @param {Conflict[]} conflicts */
function conflictSection(conflicts) {
  const [shown, more] = paged("conflicts", [...conflicts].sort((a, b) => natural(a.address, b.address)), 25);
  return conflicts.length > 0 && section("conflicts", "Addresses that are in use twice", null,
    table("conflicts", [["name", "Address"], ["owner", "Owner"], ["others", "Also used by"]], shown.map(conflictRow)), more,
    remark("Give the others another address, or run 'gossipctl endpoint rm' on their nodes."));
}

/**
 * The network in the address.
 * @param {Model} model
 */
export function networkView(model) {
  const network = model.networks.find(({ id }) => id === place.name) ?? model.networks.find(({ name }) => name === place.name);
  if (!network) return [section("subject", ["Network ", quote(place.name)], null, remark("No node is attached to such a network."))];
  const nodes = [...network.nodes].sort((a, b) => natural(hostname(a), hostname(b)));
  return [
    section("subject", ["Network ", quote(network.name)], h("div.now", {}, stateOf(network), h("span.dim", {}, sizeOf(network))),
      facts([["Nodes", listOf(nodes, id => nodeLink(id), PAGE_ROWS / 4)], ["Id", network.id]]),
      !isAttached(network) && remark("Only attached nodes know its endpoints. Open the page there, or run 'gossipctl network attach ", quote(network.name), "' here.")),
    conflictSection(network.conflicts),
    isAttached(network) && endpointSection(network.instances, model),
  ];
}

// The nodes, services and networks as the views list them: each with its present state, and trouble first.

/** @import { Outage } from "./outages.js" */
/** @import { Conflict, Endpoint, GoneService, Member, RegisteredService, ServiceRow } from "./types.js" */
import { now } from "./api.js";
import { place } from "./address.js";
import { availabilityId, availabilitySetting } from "./changes.js";
import { log } from "./log.js";
import { outagesOf } from "./outages.js";
import { polled } from "./polls.js";
import { cluster, hostname } from "./stream.js";
import { isStart, stateOfService, useOf } from "./timeline.js";
import { natural } from "./words.js";

/** The states of nodes, services and endpoints, the worst first. */
const RANKS = new Map([
  "down", "gone", "ended", "unhealthy", "suspect", "short", "waiting", "degraded", "stuck", "update paused", "disk fails", "indirect", "rolled-back",
  "starting", "drained", "paused", "disabled", "exempt", "unknown", "ready", "usable", "running", "complete", "left",
].map((state, rank) => [state, rank]));

/**
 * @typedef {object} Node
 * @property {Member} member
 * @property {string} name
 * @property {string} state
 * @property {number} since Of that state; `NaN`: not known.
 * @property {number} outages In the time of the strips.
 */

/**
 * @typedef {object} Instance
 * @property {string} key
 * @property {Endpoint} endpoint
 * @property {string} name
 * @property {string} state What it does for its service.
 * @property {number} since
 */

/**
 * @typedef {object} Service
 * @property {string} name
 * @property {Instance[]} instances
 * @property {ServiceRow[]} rows What the daemon says of it, as in the next two fields.
 * @property {GoneService} [gone]
 * @property {RegisteredService} [registered]
 * @property {ServiceRow[]} downTags The rows about its names `TAG.SERVICE`. They are not in `rows`.
 * @property {Outage[]} unserved Its names without a usable endpoint for which the daemon has no row.
 * @property {string} state
 * @property {number} outages
 */

/**
 * @typedef {object} Network
 * @property {string} id
 * @property {string} name
 * @property {string[]} nodes
 * @property {Instance[]} instances
 * @property {Conflict[]} conflicts
 */

/** @typedef {ReturnType<typeof readModel>} Model */

/** @param {ServiceRow} row With a tag. */
export const taggedName = ({ tag, name }) => `${tag}.${name}`;

/**
 * @param {Pick<Node, "state" | "name"> & Partial<Pick<Node, "outages">>} a
 * @param {Pick<Node, "state" | "name"> & Partial<Pick<Node, "outages">>} b
 */
export const troubleFirst = (a, b) =>
  (RANKS.get(a.state) ?? -1) - (RANKS.get(b.state) ?? -1) || Math.sign(b.outages ?? 0) - Math.sign(a.outages ?? 0) || natural(a.name, b.name);

/**
 * @param {string} id
 * @param {string} state
 */
function countOutages(id, state) {
  const from = now() - place.span.ms;
  return log.tracks.get(id)?.filter(entry => entry.state === state && entry.next && entry.next.at > from).length ?? 0;
}

/**
 * Since when an object has its state. The history knows that across restarts of the daemon.
 * @param {string} id
 * @param {string | null | undefined} state
 * @param {string | null} [otherwise] A time.
 */
function sinceOf(id, state, otherwise) {
  const last = log.tracks.get(id)?.at(-1);
  return last && last.state === state && Number.isFinite(last.at) ? last.at : otherwise ? Date.parse(otherwise) : NaN;
}

/** @param {Member} member */
const availabilitySince = member => sinceOf(availabilityId(member.id), member.availability, availabilitySetting(member)?.at);

/**
 * @param {Member} member
 * @returns {[string, number]}
 */
function stateOfNode(member) {
  if (member.status !== "ready") return [member.status, sinceOf(member.id, member.status, member.since)];
  if (member.metadata?.["gossipd.storage"]) return ["disk fails", NaN];
  if (member.metadata?.["gossipd.reach"]) return ["indirect", NaN];
  if (member.availability === "drain") return ["drained", availabilitySince(member)];
  return member.availability === "pause" ? ["paused", availabilitySince(member)] : ["ready", NaN];
}

/** @returns {Node[]} */
function readNodes() {
  const members = [...cluster.members.values()];
  const names = new Set(members.map(member => member.hostname));
  // Without a daemon, `gossipd dev` can still start its nodes.
  for (const [name, status] of polled.processes) if (!names.has(name)) members.push({ id: name, hostname: name, status });
  return members.map(member => {
    const [state, since] = stateOfNode(member);
    return { member, name: member.hostname ?? member.id, state, since, outages: countOutages(member.id, "down") };
  }).sort(troubleFirst);
}

/**
 * @param {[string, Endpoint]} listed
 * @returns {Instance}
 */
function instanceOf([key, endpoint]) {
  const member = cluster.members.get(endpoint.node);
  const last = log.tracks.get(key)?.at(-1);
  const own = endpoint.state === "unhealthy" && last && isStart(last) ? "starting" : endpoint.state;
  const isIncomplete = own === "enabled" && endpoint.service && endpoint.addresses.length === 0;
  const state = useOf(isIncomplete ? "no address" : own, endpoint.owner_down_since ? "down" : member?.status ?? "ready", member?.availability);
  let since = sinceOf(key, endpoint.state);
  if (member && state === "drained") since = availabilitySince(member);
  if (state === "down" || state === "suspect") since = sinceOf(endpoint.node, state, endpoint.owner_down_since ?? member?.since);
  return { key, endpoint, name: `${endpoint.task ?? endpoint.service?.name ?? endpoint.id} ${hostname(endpoint.node)}`, state, since };
}

/**
 * @param {Instance[]} instances
 * @param {string[]} states
 */
export const inState = (instances, ...states) => instances.filter(instance => states.includes(instance.state));

/**
 * The instances of one service by their servers. Those with the same node, address and port are alternatives, such as the roles of a
 * database.
 * @param {Instance[]} instances
 */
export function byServer(instances) {
  const serverOf = (/** @type {Instance} */ { key, endpoint: { node, network, addresses, ports } }) =>
    addresses.length && ports.length ? JSON.stringify([node, network, addresses, ports.map(port => [port.protocol, port.published, port.target]).sort()]) : key;
  /** @type {Map<string, Instance[]>} */
  const servers = new Map();
  for (const instance of instances) {
    const server = serverOf(instance);
    servers.set(server, [...servers.get(server) ?? [], instance]);
  }
  return [...servers.values()];
}

/**
 * The unhealthy instances of one service that have no enabled alternative.
 * @param {Instance[]} instances
 */
export const failingOf = instances =>
  inState(byServer(instances).filter(all => all.every(({ endpoint }) => endpoint.state !== "enabled")).flat(), "unhealthy");

/**
 * @param {Instance[]} instances
 * @returns {Service[]}
 */
function readServices(instances) {
  /** @type {Map<string, Service>} */
  const services = new Map();
  /** @param {string} name */
  const service = name => {
    /** @type {Service} */
    const known = services.get(name) ?? { name, instances: [], rows: [], downTags: [], unserved: [], state: "", outages: countOutages(`service/${name}`, "no usable endpoint") };
    services.set(name, known);
    return known;
  };
  for (const instance of instances) if (instance.endpoint.service) service(instance.endpoint.service.name).instances.push(instance);
  for (const row of polled.services?.rows ?? []) service(row.name)[row.tag ? "downTags" : "rows"].push(row);
  for (const { name, state, waiting } of polled.services?.containers ?? []) {
    if (waiting && !["down", "short"].includes(state)) service(name).rows.unshift({ ...waiting, name, state: "waiting", finding: null });
  }
  for (const gone of [...polled.services?.not_back ?? [], ...polled.services?.gone ?? []]) service(gone.name).gone = gone;
  for (const registered of polled.services?.registered ?? []) service(registered.name).registered = registered;

  for (const known of services.values()) {
    const judged = known.rows[0]?.state.replace("paused", "update paused") ?? (known.gone && "gone") ?? known.registered?.state;
    // The daemon has no word for a service of containers that runs as wanted.
    const counted = () => polled.services?.registered === null ? "unknown" : stateOfService(use => inState(known.instances, use).length);
    known.state = judged ?? counted();
    const listed = [...known.downTags.map(taggedName), (known.gone || known.rows.some(row => row.state === "down")) && known.name];
    known.unserved = outagesOf(known).filter(({ name }) => !listed.includes(name));
    const lacksTag = known.downTags.length > 0 || known.unserved.some(({ name }) => name !== known.name);
    if (known.state === "ready" && lacksTag) known.state = "degraded";
  }
  return [...services.values()].sort(troubleFirst);
}

/**
 * @param {Instance[]} instances
 * @returns {Network[]}
 */
function readNetworks(instances) {
  /** @type {Map<string, Network>} */
  const networks = new Map();
  for (const { network: id, name, node } of cluster.networks.values()) {
    const network = networks.get(id) ?? { id, name, nodes: [], instances: [], conflicts: [] };
    networks.set(id, network);
    network.nodes.push(node);
    // Each node can have its own name for a network.
    if (node === cluster.node) network.name = name;
  }
  for (const instance of instances) networks.get(instance.endpoint.network)?.instances.push(instance);
  for (const conflict of cluster.conflicts.values()) networks.get(conflict.network)?.conflicts.push(conflict);
  return [...networks.values()].sort((a, b) => b.conflicts.length - a.conflicts.length || natural(a.name, b.name));
}

export function readModel() {
  const instances = [...cluster.endpoints].map(instanceOf);
  return { nodes: readNodes(), instances, services: readServices(instances), networks: readNetworks(instances) };
}

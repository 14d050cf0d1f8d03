// The list of services, and the view of one service.

/** @import { Model, Service } from "./model.js" */
/** @import { Entry } from "./types.js" */
import { href, place } from "./address.js";
import { FAILURE_LABEL } from "./changes.js";
import { h, quote } from "./dom.js";
import { endpointSection, labelsOf, portsOf } from "./endpoints.js";
import { eventSection, momentSection, nodeIdOf } from "./events.js";
import { log } from "./log.js";
import { byServer, failingOf, inState, taggedName } from "./model.js";
import { PAGE_ROWS, badge, chips, dotted, facts, filtered, listOf, noMatch, paged, remark, row, section, stateCounts, table } from "./parts.js";
import { polled } from "./polls.js";
import { cluster, hostname } from "./stream.js";
import { axis, legend, spanChoice, strip } from "./strip.js";
import { timelineOfService } from "./timeline.js";
import { ofService, ofTags, ofUnserved, troubleList } from "./troubles.js";
import { counted, natural, number } from "./words.js";

/** @param {Service} service */
const stripOf = ({ name, instances }) => strip(timelineOfService(name, byServer(instances).map(all => all.map(({ key }) => key))), { view: "service", name }, name);

/** @param {Service} service */
function usable({ instances }) {
  const servers = byServer(instances);
  return servers.length === 0 ? "no endpoint" : `${number(servers.filter(all => inState(all, "usable").length).length)} of ${number(servers.length)} usable`;
}

/**
 * Elsewhere, `gone` is the grey word for an object that was removed.
 * @param {Service} service
 */
const badgeOf = ({ state, gone }) => badge(gone ? "warning" : state, state);

/**
 * Why the service lacks endpoints.
 * @param {Service} service
 */
function lack({ instances, rows, downTags, unserved, gone }) {
  if (downTags.length > 0) return `${downTags.map(taggedName).join(", ")} ${downTags.length > 1 ? "are" : "is"} down`;
  if (unserved.length > 0 && inState(instances, "usable").length > 0) return `no usable endpoint for ${unserved.map(({ name }) => name).join(", ")}`;
  const failure = failingOf(instances)[0]?.endpoint.labels[FAILURE_LABEL];
  const down = [...new Set(inState(instances, "down").map(({ endpoint }) => hostname(endpoint.node)))];
  return failure ?? (down.length > 1 ? `${number(down.length)} nodes are down` : down.length ? `${down[0]} is down` : (rows[0] ?? gone)?.what);
}

/** @param {Service} service */
function serviceRow(service) {
  const { name, state, instances, outages } = service;
  const why = lack(service);
  const hosts = [...new Set(instances.map(({ endpoint }) => hostname(endpoint.node)))].sort(natural);
  return row(name,
    ["name", h("a", { href: href({ view: "service", name }) }, quote(name)), h("div.dim.about", {}, hosts.length > 2 ? counted(hosts.length, "node") : listOf(hosts, quote))],
    ["status", badgeOf(service), h("div.dim", {}, dotted(usable(service), state === "ready" && outages > 0 && counted(outages, "outage")))],
    ["day", stripOf(service)],
    ["why", why && h("div.dim", { title: why }, quote(why))]);
}

/** @param {Model} model */
export function serviceSection({ services, instances }, first = PAGE_ROWS) {
  const matching = filtered(services, ({ name, state, instances }) => [name, state, ...instances.map(instance => instance.name)]);
  const [shown, more] = paged("services", matching.filter(service => !place.state || service.state === place.state), first);
  const rows = table("strips", [["name", "Service"], ["status", "State"], ["day", axis()], ["why", "Reason"]], shown.map(serviceRow));
  const others = instances.filter(({ endpoint }) => !endpoint.service).length;
  // A daemon that has just started, or is cut off, may lack the endpoints of other nodes.
  const none = cluster.isLive && polled.services?.registered ? "None. Register one: gossipctl endpoint add web --port 80" : "Not known at the moment.";
  return section("services", "Services", [stateCounts("services", services), place.view === "services" && spanChoice()],
    rows ? [rows, h("div.foot", {}, more, spanChoice(), legend("service"))] : remark(services.length ? noMatch("service") : none),
    others > 0 && remark(`${counted(others, "endpoint")} without a service: see `, h("a", { href: href({ view: "networks" }) }, "Networks")));
}

/**
 * The labels that all endpoints of a service have.
 * @param {Service} service
 */
const sharedLabels = ({ instances }) => instances.length === 0 ? []
  : labelsOf(instances[0].endpoint).filter(([key, value]) => instances.every(({ endpoint }) => endpoint.labels[key] === value));

/** @param {Service} service */
function factsOf(service) {
  const endpoints = service.instances.map(instance => instance.endpoint);
  const versions = endpoints.map(endpoint => cluster.members.get(endpoint.node)?.version);
  /** @param {(string | null | undefined)[]} values */
  const distinct = values => listOf([...new Set(values.flatMap(value => value ?? []))].sort(natural), quote);
  return facts([
    ["Ports", distinct(endpoints.flatMap(portsOf))],
    ["Virtual address", distinct(endpoints.flatMap(endpoint => [endpoint.service?.vip_v4, endpoint.service?.vip_v6]))],
    ["Labels", chips(sharedLabels(service))],
    ["Versions", distinct(versions.map(version => version && `gossipd ${version}`))],
  ]);
}

/**
 * The service in the address. It may have been removed.
 * @param {Model} model
 */
export function serviceView(model) {
  const { name } = place;
  const present = model.services.find(service => service.name === name);
  const title = ["Service ", quote(name)];
  if (!present && !log.endpointsOf.has(name)) {
    return [section("subject", title, null, remark("This node knows no such service in the networks that it is attached to."))];
  }

  const service = present ?? { name, instances: [], rows: [], downTags: [], unserved: [], state: "gone", outages: 0 };
  const nodes = new Set(service.instances.map(({ endpoint }) => endpoint.node));
  /** @param {Entry} entry */
  const isOwn = entry => entry.services?.includes(name) || (["node", "setting"].includes(entry.kind) && nodes.has(nodeIdOf(entry)));
  const state = h("div.now", {}, badgeOf(service), h("span.dim", {}, usable(service)));
  return [
    section("subject", title, [state, spanChoice()], axis(), stripOf(service), legend("service"), troubleList([...ofTags(service.downTags), ...ofService(service), ...ofUnserved(service.unserved)])),
    momentSection(isOwn),
    h("div.columns", {},
      h("div", {}, endpointSection(service.instances, model, sharedLabels(service).map(([key]) => key)), present && section("facts", "Details", null, factsOf(service))),
      eventSection("History", entry => isOwn(entry) || entry.kind === "gap", 20)),
  ];
}

// The table of endpoints in the views of a node, a service and a network.

/** @import { Instance, Model } from "./model.js" */
/** @import { Endpoint } from "./types.js" */
import { FAILURE_LABEL } from "./changes.js";
import { h, quote } from "./dom.js";
import { troubleFirst } from "./model.js";
import { badge, chips, dotted, filtered, forTime, link, noMatch, nodeLink, paged, remark, row, section, table } from "./parts.js";
import { number } from "./words.js";

/** @param {Endpoint} endpoint */
export const portsOf = ({ ports }) =>
  ports.map(({ published, target, protocol }) => `${published && published !== target ? `${published} → ` : ""}${target}/${protocol}`);

/**
 * Without the reason of a failed check, which has its own place.
 * @param {Endpoint} endpoint
 */
export const labelsOf = ({ labels }) => Object.entries(labels).filter(([key]) => key !== FAILURE_LABEL && key !== "gossipd.check.silence");

/**
 * @param {Instance} instance
 * @param {Model} model
 * @param {string[]} toldLabels
 */
function endpointRow({ key, endpoint, state, since }, { networks }, toldLabels) {
  const { service, task, id, node, addresses, labels } = endpoint;
  const network = networks.find(network => network.id === endpoint.network);
  const isPlain = service && (task ?? service.name) === service.name;
  const failure = endpoint.state === "unhealthy" && (labels[FAILURE_LABEL] ?? "no check has passed");
  return row(key,
    ["name", h("strong", {}, isPlain ? link("service", service.name) : quote(task ?? id)), " on ", nodeLink(node),
      h("div.dim", {}, dotted(!isPlain && (service ? ["service ", link("service", service.name)] : "no service"),
        network && ["network ", link("network", networkReference(network, networks), network.name)]))],
    ["status", badge(state, state === "down" ? "node down" : state), " ", state !== "usable" && h("span.dim", {}, forTime(since)),
      failure && h("div", {}, quote(failure))],
    ["address", addresses.map(address => address.replace(/\/(32|128)$/, "")).join(", "), h("div.dim", {}, portsOf(endpoint).join(", "))],
    ["labels", chips(labelsOf(endpoint).filter(([key]) => !toldLabels.includes(key) && !key.startsWith("gossipd.check.")))]);
}

/**
 * A network has its name in the address, unless another network has the name, too.
 * @param {Model["networks"][number]} network
 * @param {Model["networks"]} all
 */
export const networkReference = (network, all) => all.some(other => other !== network && other.name === network.name) ? network.id : network.name;

/**
 * @param {Instance[]} instances
 * @param {Model} model
 * @param {string[]} toldLabels The view shows these labels elsewhere.
 */
export function endpointSection(instances, model, toldLabels = []) {
  const matching = filtered(instances, ({ name, state, endpoint }) =>
    [name, state, endpoint.service?.name ?? "no service", ...endpoint.addresses, ...Object.entries(endpoint.labels).map(label => label.join("="))]);
  const [shown, more] = paged("endpoints", [...matching].sort(troubleFirst), 25);
  const rows = shown.map(instance => endpointRow(instance, model, toldLabels));
  return section("endpoints", ["Endpoints ", h("span.count", {}, number(instances.length))], null,
    table("endpoints", [["name", "Endpoint"], ["status", "State"], ["address", "Address"], ["labels", toldLabels.length ? "Further labels" : "Labels"]], rows)
    || remark(instances.length ? noMatch("endpoint") : "None in the networks that this node is attached to."), more);
}

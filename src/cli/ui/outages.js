// The names without a usable endpoint: services, and tags such as `primary.pg`. The daemon lists only those that have failed, and some of
// them only after a while. Its history has no entries for tags, nor for a service that has never been usable, so the page adds their events.

/** @import { Instance, Service } from "./model.js" */
import { now } from "./api.js";
import { log, noteOwn } from "./log.js";
import { cluster } from "./stream.js";
import { lastTurnOf } from "./timeline.js";

/**
 * @typedef {object} Outage
 * @property {string} name
 * @property {string} service
 * @property {Instance[]} instances
 * @property {number} since `NaN`: not known.
 */

/** @param {Instance[]} instances */
const isServed = instances => instances.some(({ state }) => state === "usable");

/**
 * The endpoints of each tagged name of a service.
 * @param {Service} service
 */
function byTaggedName({ name, instances }) {
  /** @type {Map<string, Instance[]>} */
  const names = new Map();
  for (const instance of instances) {
    for (const tag of instance.endpoint.labels["gossipd.tags"]?.toLowerCase().split(",") ?? []) {
      const tagged = names.get(`${tag}.${name}`) ?? [];
      tagged.push(instance);
      names.set(`${tag}.${name}`, tagged);
    }
  }
  return names;
}

/**
 * Adds the start or the end of an outage to the log, if it lacks that.
 * @param {string} name
 * @param {string} service
 * @param {Instance[]} instances
 */
function note(name, service, instances) {
  const id = `service/${name}`;
  const last = log.tracks.get(id)?.at(-1);
  const trouble = !isServed(instances);
  // The history ends its own outages.
  if (!cluster.isLive || trouble === Boolean(last?.trouble) || (!trouble && last?.seq !== undefined)) return;

  // After a gap, the log is behind the lists until the history has been read.
  const turn = lastTurnOf(service, instances.map(({ key }) => key));
  if (turn.isServed === trouble) return;
  // The log has no changes of tags, so an endpoint can get or lose one without a trace.
  const at = last && turn.at <= last.at ? now() : turn.at;
  const state = trouble ? "no usable endpoint" : "usable";
  if (Number.isFinite(at)) noteOwn({ kind: "service", id, what: `service ${name}`, name: name === service ? undefined : name, services: [service], state, trouble, at });
}

/**
 * The outage of a service covers its tags.
 * @param {Service} service
 * @returns {Outage[]}
 */
export function outagesOf(service) {
  /** @type {[string, Instance[]][]} */
  const names = [[service.name, service.instances], ...isServed(service.instances) ? byTaggedName(service) : []];
  return names.filter(([, instances]) => instances.length > 0).flatMap(([name, instances]) => {
    note(name, service.name, instances);
    return isServed(instances) ? [] : [{ name, service: service.name, instances, since: outageSince(name) }];
  });
}

/**
 * The log knows of a longer outage than a daemon that has restarted.
 * @param {string} name
 */
export function outageSince(name) {
  const last = log.tracks.get(`service/${name}`)?.at(-1);
  return last?.trouble && Number.isFinite(last.at) ? last.at : NaN;
}

// Changes of the event stream as entries of the history, so that the page shows them at once, and on a node without a history.

/** @import { Endpoint, Entry, Line, Member, Setting } from "./types.js" */
import { endpointKey, hostname } from "./stream.js";

/** @typedef {Omit<Entry, "at">} Standing */
/** @typedef {[Standing | null, Standing]} Step The state of an object before and after a change. */

export const FAILURE_LABEL = "gossipd.check.failure";

/** @param {string} node */
export const availabilityId = node => `${node}/availability/`;

/**
 * @param {Member | null} member
 * @returns {Setting | undefined}
 */
export const availabilitySetting = member => member?.spec?.find(setting => setting.field === "availability");

/**
 * @param {Member} member
 * @param {string} cause
 * @returns {Standing}
 */
function status(member, cause) {
  const node = member.hostname ?? member.id;
  const absence = member.metadata?.["gossipd.shutdown"] ? "shutdown" : member.maintenance_s ? "restart" : "";
  const announced = absence && member.status === "suspect" ? absence : undefined;
  const trouble = ["suspect", "down"].includes(member.status);
  return { kind: "node", id: member.id, what: `node ${node}`, state: member.status, trouble, node, cause, announced };
}

/**
 * @param {Member} member
 * @returns {Standing}
 */
function availability(member) {
  const node = member.hostname ?? member.id;
  const setting = availabilitySetting(member);
  const signed = setting && { by: hostname(setting.by), why: setting.reason ?? undefined, version_string: setting.version_string };
  return { kind: "setting", id: availabilityId(member.id), what: `node ${node}`, state: member.availability ?? "active", node, ...signed };
}

/**
 * @param {Endpoint} endpoint
 * @returns {Standing}
 */
function health(endpoint) {
  const { task, service, state, labels } = endpoint;
  const node = hostname(endpoint.node);
  const name = task ?? service?.name ?? endpoint.id;
  const what = `endpoint ${name}, ${node}`;
  const services = service ? [service.name] : [];
  return { kind: "endpoint", id: endpointKey(endpoint), what, name, state, trouble: state === "unhealthy", node, services, why: labels[FAILURE_LABEL] };
}

/**
 * @template T
 * @param {T | null} old
 * @param {T | null} present
 * @param {(value: T) => Standing} standing
 * @returns {Step[]}
 */
function step(old, present, standing) {
  const before = old && standing(old);
  const after = present ? standing(present) : before && { ...before, state: "gone", trouble: false };
  return after && before?.state !== after.state ? [[before || null, after]] : [];
}

/**
 * @param {Line} change
 * @returns {Step[]}
 */
export function stepsOf({ topic, cause, old, new: present }) {
  if (topic === "endpoints") return step(old, present, health);
  if (topic !== "members") return [];
  const ofStatus = step(old, present, member => status(member, cause));
  return old && availabilitySetting(present) ? [...ofStatus, ...step(old, present, availability)] : ofStatus;
}

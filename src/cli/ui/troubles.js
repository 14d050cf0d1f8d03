// What is wrong now: for each trouble what is broken, since when, what has changed before, and what to do.

/** @import { Part } from "./dom.js" */
/** @import { Instance, Model, Service } from "./model.js" */
/** @import { Entry, Finding } from "./types.js" */
import { href } from "./address.js";
import { isDev, messageOf, statusOf } from "./api.js";
import { FAILURE_LABEL } from "./changes.js";
import { h, quote } from "./dom.js";
import { reason, sentence } from "./events.js";
import { isImplied } from "./folding.js";
import { countUntil, log } from "./log.js";
import { inState, isTask } from "./model.js";
import { badge, dotted, link, listOf, nodeLink, paged, remark, section, time, toneOf } from "./parts.js";
import { polled } from "./polls.js";
import { cluster } from "./stream.js";
import { age, clock, counted, duration, number } from "./words.js";

const SHOWN_FIRST = 5;
// More services in one state are one trouble, so that they do not hide their cause.
const SERVICES_APART_MAX = 3;
// A trouble so shortly before another one is a part of the same event.
const TOGETHER_MS = 2000;
// An earlier change is not named as coming before a trouble.
const BEFORE_MS_MAX = 3_600_000;
const BEFORE_ENTRIES_MAX = 2000;
const SEVERITIES = ["problem", "warning", "note"];

/**
 * @typedef {object} Trouble
 * @property {string} key
 * @property {string} severity
 * @property {() => Part[]} title Only the troubles that are shown get their elements.
 * @property {() => Part[]} [detail]
 * @property {string} [remedy]
 * @property {number} since `NaN`: not known.
 */

/**
 * A page without a daemon tells it like a finding.
 * @returns {Trouble[]}
 */
function ofConnection() {
  if (cluster.isLive || !cluster.loss) return [];
  const status = statusOf(cluster.loss);
  const message = messageOf(cluster.loss);
  const detail = () => [cluster.heardAt > 0 && `This page shows the state of ${clock(cluster.heardAt)}.`];
  /** @type {(what: string, remedy?: string) => Trouble[]} */
  const lost = (what, remedy) => [{ key: "lost", severity: "problem", title: () => [what], detail, remedy, since: NaN }];

  if (status === undefined) return lost(`This page has failed (${message}).`, "reload it");
  if (status === 0) return lost(`'${isDev ? "gossipd dev" : "gossipctl ui"}' does not answer.`, "start it again, and open the address that it prints");
  // The daemon's own finding says why: its node is in no cluster.
  if (status === 409) return lost("The lists below get no changes.");
  if (status < 500) return lost(`This page gets no changes: ${message}.`);
  const remedy = isDev ? "start or resume a node below" : "run 'systemctl status gossipd' on this machine; the page goes on when the daemon answers";
  return lost(`The daemon does not answer (${message}).`, remedy);
}

/** @param {string | null} code */
const findingOf = code => polled.findings?.find(finding => finding.code === code);

/**
 * The stream tells of failed nodes sooner than the finding does.
 * @param {Model} model
 * @param {string} state
 * @returns {Trouble[]}
 */
function ofNodes({ nodes, instances }, state) {
  const failed = nodes.filter(node => node.state === state).sort((a, b) => b.since - a.since);
  if (failed.length === 0) return [];
  const finding = state === "down" ? findingOf("members-down") : undefined;
  const detail = () => {
    const services = [...new Set(inState(instances, state).flatMap(({ endpoint }) => endpoint.service?.name ?? []))];
    // The finding can have a remark after the names.
    const further = finding?.what.split(/[:;] /).slice(2).join(": ");
    return dotted(services.length > 0 && ["With endpoints of ", ...listOf(services, name => link("service", name))], further);
  };
  const names = () => listOf(failed, node => nodeLink(node.member.id, node.name));
  const title = () => failed.length > 1 ? [`${number(failed.length)} nodes are ${state}: `, ...names()] : ["Node ", ...names(), ` is ${state}`];
  return [{ key: state, severity: "warning", title, detail, remedy: finding?.remedy, since: failed[0].since }];
}

/** @param {Instance} instance */
const isMonitored = instance => !isTask(instance) && instance.endpoint.labels["gossipd.monitor"] !== "false";

/**
 * @param {Instance[]} instances
 * @returns {Part[]}
 */
const failuresOf = instances => listOf(instances, ({ endpoint, state }) =>
  [nodeLink(endpoint.node), ...state === "down" ? [" is down"] : [": ", quote(endpoint.labels[FAILURE_LABEL] ?? "no check has passed")]], 2);

/**
 * @param {Service} service
 * @returns {Trouble[]}
 */
export function ofService({ name, state, instances, rows }) {
  const own = instances.filter(isMonitored);
  const failed = inState(own, "unhealthy", "down");
  /** @param {string} predicate */
  const titled = predicate => () => ["Service ", link("service", name), predicate];
  if (own.length === 0 || instances.some(isTask)) {
    return rows.map(row => {
      const cause = findingOf(row.finding);
      const severity = row.state === "down" ? "problem" : ["rolled-back", "complete"].includes(row.state) ? "note" : "warning";
      const isOfUpdate = ["paused", "stuck", "rolled-back"].includes(row.state);
      const title = titled(isOfUpdate ? `: its update is ${row.state}` : ` is ${row.state}`);
      const remedy = cause ? `see the finding "${cause.what}"` : row.remedy;
      return { key: `${row.state} ${name}`, severity, title, detail: () => [quote(row.what)], remedy, since: polled.servicesAt - row.for_s * 1000 };
    });
  }

  const times = (state === "down" ? own : inState(own, "unhealthy")).map(instance => instance.since).filter(Number.isFinite).sort((a, b) => a - b);
  if (state === "down") {
    const detail = () => ["No usable endpoint. ", ...failuresOf(failed)];
    const remedy = rows[0]?.remedy ?? (inState(own, "unhealthy").length ? "repair the service, or correct its check" : "bring one of its nodes back");
    return [{ key: `down ${name}`, severity: "problem", title: titled(" is down"), detail, remedy, since: times.at(-1) ?? NaN }];
  }
  // The nodes that are down have a trouble of their own.
  const unhealthy = inState(own, "unhealthy");
  if (unhealthy.length === 0) return [];
  const title = titled(`: ${unhealthy.length} of ${counted(instances.length, "endpoint")} ${unhealthy.length > 1 ? "fail their checks" : "fails its check"}`);
  return [{ key: `degraded ${name}`, severity: "warning", title, detail: () => failuresOf(unhealthy), since: times[0] ?? NaN }];
}

/**
 * @param {Service[]} services
 * @returns {Trouble[]}
 */
function ofServices(services) {
  const troubled = services.map(service => ({ service, troubles: ofService(service) })).filter(({ troubles }) => troubles.length > 0);
  return [...new Set(troubled.map(({ service }) => service.state))].flatMap(state => {
    const alike = troubled.filter(({ service }) => service.state === state);
    if (alike.length <= SERVICES_APART_MAX) return alike.flatMap(({ troubles }) => troubles);

    alike.sort((a, b) => (b.troubles[0].since || 0) - (a.troubles[0].since || 0));
    const [{ service, troubles: [latest] }] = alike;
    const all = h("a", { href: href({ view: "services", state }) }, counted(alike.length, "service"));
    const title = () => [all, ["down", "degraded", "short", "complete"].includes(state) ? ` are ${state}: ` : ` have the state "${state}": `, ...listOf(alike, ({ service }) => link("service", service.name))];
    const detail = () => ["The latest is ", link("service", service.name), ". ", ...latest.detail?.() ?? []];
    return [{ ...latest, key: `services ${state}`, title, detail }];
  });
}

/**
 * @param {Finding} finding
 * @returns {Trouble}
 */
function ofFinding({ code, severity, what, remedy }) {
  const begin = log.tracks.get(`finding/${code}`)?.at(-1);
  const title = () => [quote(what)];
  const detail = code === "address-conflict" ? () => ["See ", h("a", { href: href({ view: "networks" }) }, "Networks")] : undefined;
  return { key: code, severity: SEVERITIES.includes(severity) ? severity : "note", title, detail, remedy, since: begin?.trouble ? begin.at : NaN };
}

/**
 * All troubles: the worst first, and among them the latest.
 * @param {Model} model
 */
export function troublesOf(model) {
  const down = ofNodes(model, "down");
  const ownFailures = inState(model.instances, "unhealthy").filter(({ endpoint }) => endpoint.node === cluster.node);
  const areChecksTold = ownFailures.every(instance => instance.endpoint.service && isMonitored(instance));
  const isTold = (/** @type {Finding} */ { code }) => code === "members-down" || (code === "checks-failing" && areChecksTold);
  const findings = (polled.findings ?? []).filter(finding => !isTold(finding));

  const all = [...ofServices(model.services), ...down, ...ofNodes(model, "suspect"), ...findings.map(ofFinding)];
  all.sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity) || (b.since || 0) - (a.since || 0));
  return [...ofConnection(), ...all];
}

/**
 * The last thing that an operator or a deployment has changed before this time, or else the last other trouble.
 * @param {number} at
 */
function changeBefore(at) {
  const end = countUntil(at);
  const earlier = log.entries.slice(Math.max(end - BEFORE_ENTRIES_MAX, countUntil(at - BEFORE_MS_MAX)), end).reverse();
  /** @param {Entry} entry */
  const isDeliberate = ({ kind, state }) => ["setting", "register"].includes(kind) || (kind === "endpoint" && ["disabled", "gone"].includes(state));
  /** @param {Entry} entry */
  const isOtherTrouble = entry => Boolean(entry.trouble) && entry.at < at - TOGETHER_MS && ["node", "endpoint"].includes(entry.kind) && !isImplied(entry);
  return earlier.find(isDeliberate) ?? earlier.find(isOtherTrouble);
}

/** @param {number} since */
function beforeLine(since) {
  const change = Number.isFinite(since) && changeBefore(since);
  if (!change) return null;
  const around = h("a.whole", { href: href({ view: "events", at: since }) }, "all events of that time");
  return h("p.before", {}, h("strong", {}, `${duration(since - change.at)} before: `),
    dotted(sentence([change]), change.by && ["by ", quote(change.by)], reason(change), around));
}

/** @param {Trouble[]} troubles */
export const troubleList = troubles => h("ul.troubles", { "aria-live": "polite", "aria-relevant": "additions" },
  troubles.map(({ key, severity, title, detail, remedy, since }) => h("li", { key, class: toneOf(severity) },
    badge(severity),
    h("h3", {}, title()),
    Number.isFinite(since) && h("p.since", { "aria-live": "off" }, h("strong", {}, `for ${age(since)}`), h("span", {}, "since ", time(since))),
    h("div.story", {}, detail && h("p", {}, detail()), beforeLine(since),
      remedy && h("details", {}, h("summary", {}, "What to do"), h("p", {}, quote(remedy)))))));

/** What the services agent has judged, as in 'gossipctl status'. */
function judged() {
  if (!polled.services) return "";
  const { unknown, as_wanted, not_judged, exempt } = polled.services;
  const counts = Object.entries({ "as wanted": as_wanted, "not judged yet": not_judged, exempt }).filter(([, count]) => count > 0);
  const text = unknown ? `unknown: ${unknown}` : counts.map(([word, count]) => `${number(count)} ${word}`).join(", ");
  return text && `Services: ${text}`;
}

/**
 * @param {Trouble[]} troubles
 * @returns {string} Empty without a problem or a warning.
 */
export const verdictOf = troubles => ["problem", "warning"].flatMap(severity => {
  const count = troubles.filter(trouble => trouble.severity === severity).length;
  return count > 0 ? [counted(count, severity)] : [];
}).join(", ");

/** @param {Trouble[]} troubles */
export function troubleSection(troubles) {
  const [shown, more] = paged("troubles", troubles, SHOWN_FIRST);
  const isKnown = cluster.isLive && polled.findings && polled.services;
  const calm = isKnown ? badge("ready", "Nothing is wrong") : "Asking the daemon…";
  return section("troubles", verdictOf(troubles) || calm, judged() && remark(judged()), troubleList(shown), more);
}

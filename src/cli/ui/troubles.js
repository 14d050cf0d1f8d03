// What is wrong now: for each trouble what is broken, since when, what has changed before, and what to do.

/** @import { Part } from "./dom.js" */
/** @import { Model, Service } from "./model.js" */
/** @import { Outage } from "./outages.js" */
/** @import { Entry, Finding, ServiceRow } from "./types.js" */
import { href } from "./address.js";
import { isDev, messageOf, serverName, statusOf } from "./api.js";
import { FAILURE_LABEL } from "./changes.js";
import { h, quote } from "./dom.js";
import { reason, sentence } from "./events.js";
import { isImplied } from "./folding.js";
import { countUntil, log } from "./log.js";
import { failingOf, inState, taggedName } from "./model.js";
import { outageSince } from "./outages.js";
import { badge, dotted, link, listOf, nodeLink, paged, remark, section, time, toneOf } from "./parts.js";
import { polled, whyOutdated } from "./polls.js";
import { cluster, hostname } from "./stream.js";
import { age, capitalised, clock, counted, duration, number } from "./words.js";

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
 * @property {boolean} [isOutage] A service does not answer its users.
 * @property {boolean} [isUnserved] A name has no usable endpoint, maybe on purpose.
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
  if (status === 0) return lost(`${serverName} does not answer.`, "start it again, and open the address that it prints");
  // The daemon's own finding says why: its node is in no cluster.
  if (status === 409) return lost("The lists below get no changes.");
  if (status < 500) return lost(`This page gets no changes: ${message}.`);
  const remedy = isDev ? "start or resume a node below" : "run 'systemctl status gossipd' on this machine; the page goes on when the daemon answers";
  return lost(`The daemon does not answer (${message}).`, remedy);
}

/**
 * The stream can work while other requests fail.
 * @param {"findings" | "services"} topic
 * @param {string} subject
 * @param {number} answeredAt 0: there was no answer.
 * @returns {Trouble[]}
 */
function ofOutdated(topic, subject, answeredAt) {
  const error = whyOutdated(topic);
  if (!cluster.isLive || !error) return [];
  const title = () => [`${subject} are ${answeredAt ? "out of date" : "not known"}`];
  const detail = () => [answeredAt > 0 && `This page shows those of ${clock(answeredAt)}. `, "The last request has failed: ", quote(messageOf(error))];
  return [{ key: `outdated ${topic}`, severity: "warning", title, detail, remedy: "run 'gossipctl status' on this machine", since: NaN }];
}

/** What the page itself does not know. Each view shows it. */
export const troublesOfPage = () =>
  [...ofConnection(), ...ofOutdated("services", "The states of services", polled.servicesAt), ...ofOutdated("findings", "The findings", polled.findingsAt)];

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
    // The first part has the names.
    const remarks = finding?.parts?.slice(1).map(part => quote(part.what)) ?? [];
    return dotted(services.length > 0 && ["With endpoints of ", ...listOf(services, name => link("service", name))], ...remarks);
  };
  const names = () => listOf(failed, node => nodeLink(node.member.id, node.name));
  const title = () => failed.length > 1 ? [`${number(failed.length)} nodes are ${state}: `, ...names()] : ["Node ", ...names(), ` is ${state}`];
  return [{ key: state, severity: "warning", title, detail, remedy: finding?.remedy, since: failed[0].since }];
}

/**
 * The members that this node reaches over TCP only. They have the finding, and this node has none.
 * @returns {Trouble[]}
 */
function ofUdpBlocked() {
  if (polled.udpBlocked.length === 0) return [];
  const title = () => ["Reached over TCP only (udp-blocked): ", ...listOf(polled.udpBlocked, member => nodeLink(member.id))];
  return [{ key: "tcp only", severity: "note", title, remedy: "'gossipctl doctor' finds the cause", since: NaN }];
}

/** @param {number} seconds Before the daemon's last answer about services. */
const ago = seconds => polled.servicesAt - seconds * 1000;

/** @param {ServiceRow} row */
function remedyOf(row) {
  const cause = findingOf(row.finding);
  return cause ? `see the finding "${cause.what}"` : row.remedy;
}

/**
 * The names such as `primary.pg` that are down, while their services have other usable endpoints.
 * @param {ServiceRow[]} rows
 * @returns {Trouble[]}
 */
export function ofTags(rows) {
  const linkOf = (/** @type {ServiceRow} */ row) => link("service", row.name, taggedName(row));
  const latestFirst = [...rows].sort((a, b) => a.for_s - b.for_s);
  /** @type {Trouble[]} */
  const troubles = latestFirst.map(row => {
    const title = () => [linkOf(row), " is down"];
    const since = outageSince(taggedName(row)) || ago(row.for_s);
    return { key: `tag ${taggedName(row)}`, severity: "problem", isOutage: true, title, detail: () => [quote(row.what)], remedy: remedyOf(row), since };
  });
  if (troubles.length <= SERVICES_APART_MAX) return troubles;

  const title = () => [`${number(rows.length)} names are down: `, ...listOf(latestFirst, linkOf)];
  const detail = () => ["The latest is ", linkOf(latestFirst[0]), ". ", quote(latestFirst[0].what)];
  return [{ ...troubles[0], key: "tags", title, detail }];
}

/**
 * The names that the daemon does not list as down, such as those whose endpoints are drained, disabled or starting.
 * @param {Outage[]} outages
 * @returns {Trouble[]}
 */
export function ofUnserved(outages) {
  const linkOf = (/** @type {Outage} */ { name, service }) => link("service", service, name);
  const latestFirst = [...outages].sort((a, b) => (b.since || 0) - (a.since || 0));
  const troubles = latestFirst.map(outage => {
    const { name, service, instances, since } = outage;
    const isExempt = instances.every(({ endpoint }) => endpoint.labels["gossipd.monitor"] === "false");
    const title = () => [name === service && "Service ", linkOf(outage), " has no usable endpoint"];
    const detail = () => listOf(instances, ({ state, endpoint }) => [`${state === "down" ? "node down:" : `${state} on`} `, nodeLink(endpoint.node)]);
    return { key: `unserved ${name}`, severity: isExempt ? "note" : "warning", isUnserved: true, title, detail, since };
  });
  if (troubles.length <= SERVICES_APART_MAX) return troubles;

  const title = () => [`${number(outages.length)} names have no usable endpoint: `, ...listOf(latestFirst, linkOf)];
  const detail = () => ["The latest is ", linkOf(latestFirst[0]), ": ", ...troubles[0].detail()];
  return [{ ...troubles[0], key: "unserved", severity: troubles.some(({ severity }) => severity === "warning") ? "warning" : "note", title, detail }];
}

/**
 * What the daemon says of a service. The page judges none itself.
 * @param {Service} service
 * @returns {Trouble[]}
 */
export function ofService({ name, instances, rows, gone, registered }) {
  /** @param {string} predicate */
  const titled = predicate => () => ["Service ", link("service", name), predicate];
  const unusableSince = outageSince(name);

  /** @type {Trouble[]} */
  const troubles = rows.map(row => {
    const severity = row.state === "down" ? "problem" : ["rolled-back", "complete"].includes(row.state) ? "note" : "warning";
    const isOfUpdate = ["paused", "stuck", "rolled-back"].includes(row.state);
    const title = titled(isOfUpdate ? `: its update is ${row.state}` : ` is ${row.state}`);
    const since = (registered?.state === "down" && unusableSince) || ago(row.for_s);
    return { key: `${row.state} ${name}`, severity, title, detail: () => [quote(row.what)], remedy: remedyOf(row), since, isOutage: row.state === "down" };
  });
  if (gone) {
    const since = unusableSince || ago(gone.for_s);
    troubles.push({ key: `gone ${name}`, severity: "warning", title: titled(" is gone"), detail: () => [quote(gone.what)], remedy: gone.remedy, since });
  }
  // The nodes that are down have a trouble of their own.
  if (registered && registered.state !== "down" && registered.failing > 0) {
    const { failing } = registered;
    const unhealthy = failingOf(instances);
    const title = titled(`: ${failing} of ${counted(instances.length, "endpoint")} ${failing > 1 ? "fail their checks" : "fails its check"}`);
    const detail = () => listOf(unhealthy, ({ endpoint }) => [nodeLink(endpoint.node), ": ", quote(endpoint.labels[FAILURE_LABEL] ?? "no check has passed")], 2);
    const times = unhealthy.map(instance => instance.since).filter(Number.isFinite).sort((a, b) => a - b);
    troubles.push({ key: `degraded ${name}`, severity: "warning", title, detail, since: times[0] ?? NaN });
  }
  return troubles;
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
    const title = () => [all, ["down", "gone", "degraded", "short", "complete"].includes(state) ? ` are ${state}: ` : ` have the state "${state}": `, ...listOf(alike, ({ service }) => link("service", service.name))];
    const detail = () => ["The latest is ", link("service", service.name), ". ", ...latest.detail?.() ?? []];
    return [{ ...latest, key: `services ${state}`, title, detail }];
  });
}

/**
 * `program-report` repeats the reports that have findings of their own.
 * @param {Finding} finding
 * @returns {Finding[]}
 */
function withoutRepeats(finding) {
  if (finding.code !== "program-report" || !finding.parts?.length) return [finding];
  const own = finding.parts.filter(part => part.code === finding.code);
  const joined = (/** @type {"what" | "remedy"} */ field) => own.map(part => part[field]).join("; ");
  return own.length > 0 ? [{ ...finding, what: joined("what"), remedy: joined("remedy") }] : [];
}

/**
 * @param {Finding} finding
 * @returns {Trouble}
 */
function ofFinding({ code, severity, what, remedy }) {
  const begin = log.tracks.get(`finding/${code}`)?.at(-1);
  const title = () => [quote(capitalised(what))];
  const detail = code === "address-conflict" ? () => ["See ", h("a", { href: href({ view: "networks" }) }, "Networks")] : undefined;
  return { key: code, severity: SEVERITIES.includes(severity) ? severity : "note", title, detail, remedy, since: begin?.trouble ? begin.at : NaN };
}

/**
 * All troubles: outages first, then by severity, and among equals the latest first.
 * @param {Model} model
 */
export function troublesOf(model) {
  const down = ofNodes(model, "down");
  const unnamed = inState(model.instances, "unhealthy").filter(({ endpoint }) => !endpoint.service);
  const ownFailures = [...unnamed, ...model.services.flatMap(({ instances }) => failingOf(instances))].filter(({ endpoint }) => endpoint.node === cluster.node);
  const failing = new Set(model.services.filter(service => service.registered?.failing).map(service => service.name));
  const areChecksTold = ownFailures.every(({ endpoint }) => endpoint.service && failing.has(endpoint.service.name));
  const isTold = (/** @type {Finding} */ { code }) => code === "members-down" || (code === "checks-failing" && areChecksTold);
  const findings = (polled.findings ?? []).filter(finding => !isTold(finding)).flatMap(withoutRepeats);

  const tags = ofTags(model.services.flatMap(service => service.downTags));
  const unserved = ofUnserved(model.services.flatMap(service => service.unserved));
  const all = [...ofServices(model.services), ...tags, ...unserved, ...down, ...ofNodes(model, "suspect"), ...findings.map(ofFinding), ...ofUdpBlocked()];
  const rank = (/** @type {Trouble} */ { isOutage, severity }) => isOutage ? -1 : SEVERITIES.indexOf(severity);
  all.sort((a, b) => rank(a) - rank(b) || (b.since || 0) - (a.since || 0));
  return [...troublesOfPage(), ...all];
}

/**
 * The last thing that an operator or a deployment has changed before this time, or else the last other trouble.
 * @param {number} at
 */
function changeBefore(at) {
  const end = countUntil(at);
  // A notifier keeps its state in a disabled endpoint without a service, which comes and goes with its process.
  /** @param {Entry} entry */
  const isOfNotifier = ({ kind, id, services }) =>
    kind === "endpoint" && !services?.length && log.tracks.get(id)?.every(({ state }) => state === "disabled" || state === "gone");
  const entries = log.entries.slice(Math.max(end - BEFORE_ENTRIES_MAX, countUntil(at - BEFORE_MS_MAX)), end);
  const earlier = entries.filter(entry => !isOfNotifier(entry)).reverse();
  /** @param {Entry} entry */
  const isDeliberate = ({ kind, state, at: changed }) =>
    ["setting", "register"].includes(kind) || (kind === "endpoint" && (state === "disabled" || (state === "gone" && changed < at)));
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
  const calm = isKnown ? h("span.state", { class: toneOf("ready") }, quote(hostname(cluster.node)), " sees no problem") : "Asking the daemon…";
  const exempt = troubles.some(({ isUnserved }) => isUnserved) && badge("exempt", "An exempt service has no usable endpoint");
  return section("troubles", verdictOf(troubles) || exempt || calm, judged() && remark(judged()), troubleList(shown), more);
}

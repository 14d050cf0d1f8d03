// The buttons of a node, and what they do. The daemon decides when a drain may begin, and words all that the page says about it.

/** @import { Part } from "./dom.js" */
/** @import { MaintenanceLine, Member } from "./types.js" */
import { Refusal, json, linesOf, messageOf, now, request, statusOf } from "./api.js";
import { availabilityId, availabilitySetting } from "./changes.js";
import { byId, h, plain, quote, render } from "./dom.js";
import { log } from "./log.js";
import { pollSoon, polled } from "./polls.js";
import { cluster, hostname } from "./stream.js";
import { capitalised } from "./words.js";

const MAINTENANCE = "/v1/maintenance";
// Three heartbeats of that route.
const DRAIN_SILENCE_MS = 15_000;
// Each drain occupies one of the six connections that all tabs share.
const DRAINS_MAX = 3;
const PREVIEW_MS = 2000;
// A later verdict is not the result of the click.
const DETECTION_MS_MAX = 30_000;

const dialog = /** @type {HTMLDialogElement} */ (byId("drain"));
const reasonInput = /** @type {HTMLInputElement} */ (byId("reason"));
const confirmButton = /** @type {HTMLButtonElement} */ (byId("drain-confirm"));
/** @type {Map<string, Part>} By node. */
const notices = new Map();
/** @type {Map<string, AbortController>} By node: the drains that this tab follows. */
const drains = new Map();
/** @type {{ id: string } | null} What the dialog is open for. */
let question = null;
/** @type {Map<string, { at: number, word: string }>} By host name: the last click that has stopped a node of `gossipd dev`. */
const clicks = new Map();
/** @type {Element | null} Gets the focus back when the notice closes. */
let before = null;

// A click sorts the rows anew, changes its button, or opens or closes the dialog. The second half of a double-click would hit whatever is there now.
addEventListener("click", event => {
  if (event.detail > 1 && event.target instanceof Element && event.target.closest(".buttons button, #notice button")) {
    event.preventDefault();
    event.stopPropagation();
  }
}, { capture: true });
// A key that is held down would confirm the dialog that it has opened.
dialog.onkeydown = event => {
  if (event.key === "Enter" && event.repeat) event.preventDefault();
};

/**
 * The click that has made a node fail at this time.
 * @param {string} name
 * @param {number} at
 */
export function lastClick(name, at) {
  const click = clicks.get(name);
  return click && at >= click.at && at - click.at < DETECTION_MS_MAX ? click : null;
}

/**
 * Tells the outcome of a click. Of the earlier notices, only those of running drains stay.
 * @param {Member} member
 * @param {string} text
 * @param {Part[]} details
 * @param {Record<string, (() => void) | false | null>} buttons
 */
function say({ id }, text, details = [], buttons = {}) {
  const notice = byId("notice");
  if (!notice.contains(document.activeElement)) before = document.activeElement;
  const close = () => {
    drains.get(id)?.abort();
    notices.delete(id);
    render(notice, ...notices.values());
    (before instanceof HTMLElement && before.isConnected ? before : byId("view")).focus();
  };
  const all = Object.entries({ ...buttons, Close: !buttons.Cancel && close });
  const isProgress = drains.has(id) && notices.has(id);
  for (const other of notices.keys()) if (!isProgress && !drains.has(other)) notices.delete(other);
  notices.set(id, h("div", { key: id }, h("div.told", {}, h("span", {}, text), details),
    h("div.buttons", {}, all.map(([word, onclick]) => onclick && h("button", { key: word, onclick }, word)))));
  render(notice, ...notices.values());
}

/** @param {string[]} warnings */
const warningsOf = warnings => warnings.map(warning => h("p.caution", {}, quote(`${capitalised(warning)}.`)));

/** @param {Member} member */
const nameOf = member => member.hostname ?? member.id;

// A worker may pause or drain itself, and only a manager makes it active again.
// A manager that is locked has no status as a manager.
const isOfManager = () => Boolean(cluster.members.get(cluster.node)?.manager_status);

/**
 * The node as the daemon has it. The stream can be behind.
 * @param {Member} member
 * @returns {Promise<Member | null>}
 */
const reread = async ({ id }) => (await json("/v1/members")).members.find((/** @type {Member} */ other) => other.id === id) ?? null;

/**
 * Only a refusal proves that nothing has changed. The daemon can carry out a request whose client has given up.
 * @param {Member} member
 * @param {string} availability
 * @param {unknown} error
 */
function failureOf(member, availability, error) {
  const status = statusOf(error) ?? 0;
  if (status >= 400 && status < 500) return `${nameOf(member)} was not set to ${availability}: ${messageOf(error)}`;
  return `The result is not known (${messageOf(error)}). ${nameOf(member)} may be set to ${availability} now or later, so check its state.`;
}

/**
 * @param {Member} member
 * @param {string} availability Not `drain`.
 * @param {string} [reason]
 */
async function setAvailability(member, availability, reason) {
  drains.get(member.id)?.abort();
  try {
    const answer = await request(`/v1/members/${member.id}/update`, { body: { availability, reason } });
    const canUndo = availability !== "active" && isOfManager();
    say(member, `${nameOf(member)} is now set to ${availability}.`, [], { Undo: canUndo && (() => undo(member, JSON.parse(answer).member)) });
  } catch (error) {
    say(member, failureOf(member, availability, error));
  }
}

/**
 * Restores the former availability, unless it was set again since the change.
 * @param {Member} member As it was at the click.
 * @param {Member} changed
 */
async function undo(member, changed) {
  const version = availabilitySetting(changed)?.version_string;
  drains.get(member.id)?.abort();
  try {
    const setting = availabilitySetting(await reread(member));
    if (!setting) return say(member, `Nothing was undone: ${nameOf(member)} is no longer listed.`);
    if (setting.version_string !== version) {
      return say(member, `Nothing was undone: ${nameOf(member)} was set to ${setting.value} by ${hostname(setting.by)} after your change.`);
    }
  } catch (error) {
    return say(member, `Nothing was undone: ${messageOf(error)}`, [], { Undo: () => undo(member, changed) });
  }

  // The node may have changed between the click and its turn.
  const former = log.tracks.get(availabilityId(member.id))?.filter(entry => entry.version_string !== version).at(-1);
  const availability = former?.state ?? member.availability ?? "active";
  if (availability === "drain") askToDrain(member, former?.why);
  else await setAvailability(member, availability, former?.why);
}

/**
 * Follows a drain. Until the daemon has made the change, the end of the request cancels it.
 * @param {Member} member
 * @param {string} reason
 * @param {boolean} force
 * @param {AbortController} abort
 */
async function follow(member, reason, force, abort) {
  const name = nameOf(member);
  /** @type {string[] | null} `null` before the change. */
  let warnings = null;
  /** @type {Member | null} */
  let changed = null;
  const Cancel = () => {
    abort.abort();
    say(member, `Cancelling the drain of ${name}…`);
    // The turn may have come at the same moment.
    reread(member).then(
      present => say(member, present?.availability === "drain" ? `${name} was set to drain before you cancelled.` : `The drain of ${name} is cancelled.`),
      error => say(member, failureOf(member, "drain", error)));
  };
  /** @param {Part[]} details */
  const tell = (...details) => {
    if (abort.signal.aborted) return;
    const drained = changed;
    if (warnings) say(member, `${name} is now set to drain.`, [...details, ...warningsOf(warnings)], { Undo: drained && (() => undo(member, drained)) });
    else say(member, `${name} is not drained yet. Closing this tab cancels the drain.`, details, { Cancel, "Force…": !force && (() => askToDrain(member, reason, true)) });
  };

  tell();
  try {
    const body = { action: "drain", nodes: [member.id], reason: reason || undefined, force };
    for await (const lines of linesOf(MAINTENANCE, { body, signal: abort.signal }, DRAIN_SILENCE_MS)) {
      for (const line of /** @type {MaintenanceLine[]} */ (lines)) {
        if (line.type === "waiting") tell(h("p", {}, "Waiting for ", quote(line.what), "."));
        if (line.type === "changed") {
          if (question?.id === member.id) dialog.close("");
          warnings = line.warnings;
          changed = isOfManager() ? await reread(member).catch(() => null) : null;
          if (availabilitySetting(changed)?.by !== cluster.node) changed = null;
          tell();
        }
        if (line.type !== "done") continue;

        const problems = line.problems.map(problem => problem.detail);
        if (!warnings) throw new Refusal(409, problems.join("; "));
        warnings = [...problems, ...warnings, ...line.warnings];
        return tell(problems.length === 0 && h("p", {}, "Its traffic and its tasks have moved."));
      }
    }
    throw new Refusal(502, "the connection to gossipd is broken");
  } catch (error) {
    if (warnings) return tell(h("p", {}, `It is not known whether its traffic and its tasks have moved (${messageOf(error)}).`));
    if (abort.signal.aborted) return;
    const mayForce = !force && statusOf(error) === 409;
    say(member, failureOf(member, "drain", error), [], { "Force…": mayForce && (() => askToDrain(member, reason, true)) });
  }
}

/**
 * Replaces the drain of this node that the tab follows, if there is one.
 * @param {Member} member
 * @param {string} reason
 * @param {boolean} force
 */
async function drain(member, reason, force) {
  // Each drain of the browser holds a lock. A page that is not on loopback has no locks.
  const running = (await navigator.locks?.query())?.held?.length ?? 0;
  if (running >= DRAINS_MAX && !drains.has(member.id)) {
    return say(member, `${nameOf(member)} was not set to drain: this browser already follows ${DRAINS_MAX} drains. Wait for one of them, or cancel it.`);
  }

  const abort = new AbortController();
  drains.get(member.id)?.abort();
  drains.set(member.id, abort);
  const ended = follow(member, reason, force, abort);
  navigator.locks?.request("drain", { mode: "shared" }, () => ended);
  await ended;
  if (drains.get(member.id) === abort) drains.delete(member.id);
}

/**
 * What the daemon says that a drain would wait for and cause. Throws if it cannot tell.
 * @param {Member} member
 * @param {boolean} force
 * @returns {Promise<Part[]>}
 */
async function preview(member, force) {
  const answer = await request(MAINTENANCE, { body: { action: "drain", nodes: [member.id], dry_run: true } });
  /** @type {MaintenanceLine[]} */
  const lines = answer.split("\n").filter(Boolean).map(line => JSON.parse(line));
  const done = lines.find(line => line.type === "done");
  if (!done || done.problems.length > 0) throw new Error(done?.problems[0].detail ?? "the connection to gossipd is broken");

  const wait = lines.find(line => line.type === "waiting");
  return [
    wait && h("p", {}, force ? "It will not wait for " : "It will wait for ", quote(wait.what), "."),
    done.warnings.length > 0 && h("p", {}, wait && !force ? "If it did not wait:" : "If you go on:"), ...warningsOf(done.warnings),
  ];
}

/** @param {Member} member */
async function askToDrain(member, reason = "", force = false) {
  const asked = question = { id: member.id };
  dialog.classList.toggle("force", force);
  byId("drain-title").textContent = plain(force ? `Force the drain of ${nameOf(member)}?` : `Drain ${nameOf(member)}?`);
  byId("drain-undo").textContent = isOfManager() ? "You can undo this." : "Only a manager can undo this.";
  render(byId("drain-preview"), h("p.dim", {}, "Asking the daemon…"));
  confirmButton.textContent = force ? "Force the drain" : "Drain";
  confirmButton.disabled = true;
  reasonInput.value = reason;
  // Enter in that field confirms. Without it, Cancel has the focus.
  reasonInput.disabled = force;
  byId("drain-cancel").onclick = () => dialog.close("");
  dialog.returnValue = "";
  dialog.onclose = () => {
    if (dialog.returnValue === "drain") drain(member, reasonInput.value.trim(), force);
  };
  dialog.showModal();

  const isOpen = () => dialog.open && question === asked;
  while (isOpen()) {
    const parts = await preview(member, force).catch(messageOf);
    if (!isOpen()) return;
    const hasFailed = typeof parts === "string";
    render(byId("drain-preview"), hasFailed ? warningsOf([`the effect of this drain is not known: ${parts}`]) : parts);
    confirmButton.disabled &&= hasFailed;
    await new Promise(done => setTimeout(done, PREVIEW_MS));
  }
}

/**
 * Asks `gossipd dev` to do something to a process.
 * @param {Member} member
 * @param {string} action
 */
async function control(member, action) {
  const name = nameOf(member);
  if (action === "kill" || action === "pause") clicks.set(name, { at: now(), word: action === "kill" ? "kill" : "freeze" });
  try {
    await request(`/dev/${name}/${action}`, { body: {} });
  } catch (error) {
    say(member, `${name}: ${messageOf(error)}`);
  }
  pollSoon();
}

/** @param {Member} member */
export function buttonsOf(member) {
  const { availability, status } = member;
  const name = nameOf(member);
  const process = polled.processes.get(name);
  const isSettable = Boolean(availability) && status !== "left" && (isOfManager() || member.id === cluster.node);
  const mayActivate = isSettable && isOfManager();
  /**
   * A button keeps its key when its word changes, and so it keeps the focus.
   * @param {string} key
   * @param {string} word
   * @param {() => void} onclick
   */
  const button = (key, word, onclick) => h("button", { key, onclick, "aria-label": `${word} ${name}` }, word);
  const activate = () => setAvailability(member, "active");
  return h("div.buttons", {},
    isSettable && availability !== "drain" && button("drain", "Drain", () => askToDrain(member)),
    mayActivate && availability === "drain" && button("drain", "Activate", activate),
    mayActivate && availability === "pause" && button("pause", "Activate", activate),
    isSettable && availability === "active" && button("pause", "Pause", () => setAvailability(member, "pause")),
    process === "ended" && button("run", "Start", () => control(member, "start")),
    process && process !== "ended" && button("run", "Kill", () => control(member, "kill")),
    process === "paused" && button("freeze", "Resume", () => control(member, "resume")),
    process === "running" && button("freeze", "Freeze", () => control(member, "pause")));
}

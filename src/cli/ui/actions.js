// The buttons of a node, and what they do.

/** @import { Member } from "./types.js" */
import { json, messageOf, now, request, statusOf } from "./api.js";
import { availabilitySetting } from "./changes.js";
import { byId, h, plain, quote, render } from "./dom.js";
import { inState, readModel } from "./model.js";
import { listOf } from "./parts.js";
import { pollSoon, polled } from "./polls.js";
import { cluster, hostname } from "./stream.js";

// A later verdict is not the result of the click.
const DETECTION_MS_MAX = 30_000;
const SERVICES_NAMED_MAX = 10;

const dialog = /** @type {HTMLDialogElement} */ (byId("drain"));
const reasonInput = /** @type {HTMLInputElement} */ (byId("reason"));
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
 * Tells the outcome of a click.
 * @param {string} text
 * @param {(() => void) | null} onUndo
 */
function say(text, onUndo = null) {
  const notice = byId("notice");
  if (!notice.contains(document.activeElement)) before = document.activeElement;
  const close = () => {
    render(notice);
    (before instanceof HTMLElement && before.isConnected ? before : byId("view")).focus();
  };
  render(notice, h("div", {}, h("span", {}, text), onUndo && h("button", { onclick: onUndo }, "Undo"), h("button", { onclick: close }, "Close")));
}

/** @param {Member} member */
const nameOf = member => member.hostname ?? member.id;

// A worker may pause or drain itself, and only a manager makes it active again.
// A manager that is locked has no status as a manager.
const isOfManager = () => Boolean(cluster.members.get(cluster.node)?.manager_status);

/**
 * The registered services whose only usable endpoints are on this node. No scheduler moves them.
 * @param {Member} member
 */
function onlyServedBy(member) {
  const registered = readModel().services.filter(service => service.registered);
  return registered.filter(({ instances }) => {
    const usable = inState(instances, "usable", "suspect");
    return usable.length > 0 && usable.every(({ endpoint }) => endpoint.node === member.id && endpoint.labels["gossipd.monitor"] !== "false");
  });
}

/**
 * @param {Member} member
 * @param {string} availability
 * @param {string | null} [reason]
 */
async function setAvailability(member, availability, reason) {
  // The node may have changed while the dialog was open.
  const before = cluster.members.get(member.id) ?? member;
  try {
    const answer = await request(`/v1/members/${member.id}/update`, { body: { availability, reason: reason || undefined } });
    /** @type {Member} */
    const changed = JSON.parse(answer).member;
    const canUndo = availability !== "active" && isOfManager();
    say(`${nameOf(member)} is now set to ${availability}.`, canUndo ? () => undo(before, changed) : null);
  } catch (error) {
    // Only a refusal proves that nothing has changed. The daemon finishes a request even if its client has given up.
    const status = statusOf(error) ?? 0;
    if (status >= 400 && status < 500) say(`${nameOf(member)} was not set to ${availability}: ${messageOf(error)}`);
    else say(`The result is not known (${messageOf(error)}). ${nameOf(member)} may be set to ${availability} now or later, so check its state.`);
  }
}

/**
 * Restores the former availability, unless it was set again since the change. The daemon is asked, because the stream can be behind.
 * @param {Member} before
 * @param {Member} changed
 */
async function undo(before, changed) {
  try {
    /** @type {Member[]} */
    const members = (await json("/v1/members")).members;
    const setting = availabilitySetting(members.find(({ id }) => id === changed.id) ?? null);
    if (!setting) return say(`Nothing was undone: ${nameOf(changed)} is no longer listed.`);
    if (setting.version_string !== availabilitySetting(changed)?.version_string) {
      return say(`Nothing was undone: ${nameOf(changed)} was set to ${setting.value} by ${hostname(setting.by)} after your change.`);
    }
  } catch (error) {
    return say(`Nothing was undone: ${messageOf(error)}`, () => undo(before, changed));
  }
  await setAvailability(changed, before.availability ?? "active", availabilitySetting(before)?.reason);
}

/** @param {Member} member */
function askToDrain(member) {
  byId("drain-title").textContent = plain(`Drain ${nameOf(member)}?`);
  byId("drain-undo").textContent = isOfManager() ? "You can undo this." : "Only a manager can undo this.";
  const unserved = onlyServedBy(member);
  render(byId("drain-services"), unserved.length > 0 && [h("strong", {}, "No usable endpoint is left for: "), ...listOf(unserved, service => quote(service.name), SERVICES_NAMED_MAX)]);
  byId("drain-cancel").onclick = () => dialog.close("");
  reasonInput.value = "";
  dialog.returnValue = "";
  dialog.onclose = () => {
    if (dialog.returnValue === "drain") setAvailability(member, "drain", reasonInput.value.trim());
  };
  dialog.showModal();
}

/**
 * Asks `gossipd dev` to do something to a process.
 * @param {string} name
 * @param {string} action
 */
async function control(name, action) {
  if (action === "kill" || action === "pause") clicks.set(name, { at: now(), word: action === "kill" ? "kill" : "freeze" });
  try {
    await request(`/dev/${name}/${action}`, { body: {} });
  } catch (error) {
    say(`${name}: ${messageOf(error)}`);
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
    process === "ended" && button("run", "Start", () => control(name, "start")),
    process && process !== "ended" && button("run", "Kill", () => control(name, "kill")),
    process === "paused" && button("freeze", "Resume", () => control(name, "resume")),
    process === "running" && button("freeze", "Freeze", () => control(name, "pause")));
}

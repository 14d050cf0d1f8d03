// Times and numbers as text, in the time zone of the browser.

import { now } from "./api.js";

const SECONDS = new Intl.DateTimeFormat([], { hourCycle: "h23", hour: "2-digit", minute: "2-digit", second: "2-digit" });
const MINUTES = new Intl.DateTimeFormat([], { hourCycle: "h23", hour: "2-digit", minute: "2-digit" });
const DAY = new Intl.DateTimeFormat([], { month: "short", day: "numeric" });
const WHOLE = new Intl.DateTimeFormat([], { hourCycle: "h23", dateStyle: "medium", timeStyle: "long" });

/** The name of that time zone, such as `Europe/Berlin (GMT+1)`. */
export const zone = `${WHOLE.resolvedOptions().timeZone} (${WHOLE.formatToParts().find(part => part.type === "timeZoneName")?.value})`;

/** Sorts `node2` before `node10`. */
export const natural = new Intl.Collator("en", { numeric: true }).compare;

/** @param {number} at */
export const minute = at => MINUTES.format(at);

/** @param {number} at */
export const clock = at => SECONDS.format(at);

/**
 * The day, unless it is today.
 * @param {number} at
 */
export const day = at => new Date(at).toDateString() === new Date(now()).toDateString() ? "" : DAY.format(at);

/** @param {number} at */
export const dayAndClock = at => `${day(at)} ${clock(at)}`.trim();

/** @param {number} at */
export const date = at => WHOLE.format(at);

/** @param {number} ms */
export function duration(ms) {
  const minutes = Math.floor(ms / 60_000);
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 10_000) return `${(ms / 1000).toFixed(1)} s`;
  if (minutes < 2) return `${Math.floor(ms / 1000)} s`;
  if (minutes < 60) return `${minutes} min`;
  if (minutes >= 48 * 60) return `${Math.floor(minutes / 1440)} days`;
  return `${Math.floor(minutes / 60)} h${minutes % 60 ? ` ${minutes % 60} min` : ""}`;
}

/**
 * The time that has passed, in whole seconds at least.
 * @param {number} at
 */
export const age = at => now() - at < 10_000 ? `${Math.max(0, Math.floor((now() - at) / 1000))} s` : duration(now() - at);

/** @param {string} text */
export const capitalised = text => text.replace(/^./, letter => letter.toUpperCase());

/** @param {number} count */
export const number = count => count.toLocaleString("en");

/**
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

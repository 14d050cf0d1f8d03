// The moments at which something happens in a run, which of them is the topic at a time, and how fast the time passes.
import { actionWords, endWords, faultWords, kindOf, namesOf } from "./words.js";

// What the other nodes should learn about the hosts of a fault.
const STATUS = { crash: "down", kill: "down", pause: "down", freeze: "down", cut: "down", deaf: "down", leave: "left" };
const SLOW = { beforeMs: 200, afterMs: 1200, rate: 0.15 };
// So long the end of a fault is the topic, and so long the clock waits for textbook SWIM.
const END_MS = 4000;
const RACE_MS = 12_000;

export function momentsOf({ regions, faults, actions, recovery }) {
  const ofFault = fault => {
    const { hosts } = fault, kind = kindOf(fault), status = hosts.length && !fault.what.path?.udp_only ? STATUS[kind] : undefined;
    const isPermanent = ["crash", "crash-service", "kill", "leave"].includes(kind) || recovery.mode !== "heal";
    const untilMs = (fault.until_us ?? (isPermanent ? Infinity : recovery.at_us)) / 1000;
    return [
      { kind, hosts, status, atMs: fault.at_us / 1000, untilMs, words: faultWords(regions, fault) },
      { kind: "end", hosts, status: status && "ready", atMs: untilMs, untilMs: untilMs + END_MS, words: endWords(regions, fault), isImplied: fault.until_us === null },
    ];
  };
  const ofAction = ({ at_us: atUs, subjects: hosts, setting }) => ({
    kind: "action", hosts, isDrain: setting.to === "drain", atMs: atUs / 1000, untilMs: atUs / 1000 + END_MS, words: actionWords(namesOf(regions, hosts), setting.to ?? setting.kind),
  });
  return [...faults.flatMap(ofFault), ...actions.map(ofAction)].filter(({ atMs }) => atMs < Infinity).sort((one, other) => one.atMs - other.atMs);
}

// The latest moment that lasts. If all is over, it is the last fault.
export function topicAt(moments, nowMs) {
  const past = moments.filter(({ atMs }) => atMs <= nowMs);
  return past.findLast(({ untilMs }) => nowMs < untilMs) ?? past.findLast(({ kind }) => !["end", "action"].includes(kind));
}

// The hosts that can learn of a moment: no fault silences them while it lasts.
export function witnessesOf(moments, topic, hosts, nowMs) {
  const silences = ({ kind, status, atMs, untilMs }) => status && kind !== "end" && atMs <= Math.min(nowMs, topic.untilMs) && topic.atMs < untilMs;
  const silent = new Set([topic, ...moments.filter(silences)].flatMap(moment => moment.hosts));
  return hosts.filter(host => !silent.has(host));
}

// Simulated time for each unit of real time, and up to when that holds. `isRacing`: some nodes have yet to learn the news.
export function paceAt(moments, nowMs, isRacing) {
  const last = moments.findLast(({ atMs }) => atMs - SLOW.beforeMs <= nowMs), next = moments.find(({ atMs }) => atMs - SLOW.beforeMs > nowMs);
  const [sinceMs, untilMs] = [nowMs - (last?.atMs ?? -Infinity), (next?.atMs ?? Infinity) - SLOW.beforeMs];
  if (sinceMs < SLOW.afterMs) return { rate: SLOW.rate, untilMs, words: "slow motion" };
  const isQuiet = sinceMs > (isRacing || last?.kind === "lies" ? RACE_MS : END_MS) && untilMs - nowMs > 500;
  // Without a further event, the time is left for the visitor's clicks.
  return isQuiet && next && !next.isImplied ? { rate: 10, untilMs, words: "skipping quiet time" } : { rate: 1, untilMs, words: "real time" };
}

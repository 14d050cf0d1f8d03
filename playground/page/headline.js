// The large line: what has happened, and how long gossipd and textbook SWIM need until all nodes know. With gossipd, traffic leaves a silent node before that.
import { $, element, fill, setText } from "./dom.js";
import { REASONS, count, duration } from "./words.js";

// `tookUs` is there once all witnesses know, and `avoidedUs` once none of them sends traffic to a node that is going down.
function progressOf({ topic, witnesses }, spread) {
  const knowing = witnesses.filter(host => topic.isDrain ? spread.drained[host] : spread.known_us[host] !== null);
  const lastUs = Math.max(...knowing.map(host => spread.known_us[host]));
  const avoiding = topic.status === "down" ? witnesses.filter(host => spread.avoided_us[host] !== null) : [];
  const avoidedUs = avoiding.length === witnesses.length ? Math.max(...avoiding.map(host => spread.avoided_us[host])) - topic.atMs * 1000 : undefined;
  return { knowing, avoiding, avoidedUs, tookUs: knowing.length === witnesses.length && topic.status ? lastUs - topic.atMs * 1000 : undefined };
}

function drawBar(row, progress, blamed, news, nowMs) {
  row.style.visibility = progress || blamed !== undefined ? "" : "hidden";
  const { topic, witnesses } = news ?? {}, words = [], bar = row.querySelector("progress");
  bar.hidden = !progress;
  if (progress) {
    bar.value = progress.knowing.length / witnesses.length;
    const us = progress.tookUs ?? (Math.min(nowMs, topic.untilMs) - topic.atMs) * 1000;
    words.push(`${progress.knowing.length} of ${witnesses.length} know${topic.status ? ` after ${duration(us)}` : ""}`);
  }
  if (blamed !== undefined) words.push(`${count(blamed, "healthy node")} listed as down`);
  setText(row.lastElementChild, words.join("; "));
}

// The parts of the line. Every second part is a figure.
function lineOf({ topic, isSuspected, ours: { blamed }, foca: textbook }, ours, foca, nowMs) {
  const isOver = nowMs >= topic.untilMs, what = `${topic.words}${isOver ? ", and that is over" : ""}. `;
  if (!ours) return ["end", "action"].includes(topic.kind) ? [what] : [what, blamed ? count(blamed, "healthy node") : "No healthy node", ` ${blamed > 1 ? "were" : "was"} listed as down.`];
  if (!topic.status || ours.tookUs === 0) return [what];
  const left = ours.avoidedUs ? [`${what}With gossipd, traffic had left in `, duration(ours.avoidedUs)] : null;
  if (ours.tookUs === undefined && left) return [...left, isOver ? ". Not all nodes listed it as down." : ". It may only be late, so it is not down yet…"];
  if (ours.tookUs === undefined) return [what + (isOver ? "Not all nodes noticed." : ours.knowing.length ? "The news is spreading…" : isSuspected ? "Other nodes suspect that, and are checking…" : "No other node knows yet.")];
  const first = [...left ? [...left, ", and all listed it as down in "] : [`${what}With gossipd, all knew in `], duration(ours.tookUs)];
  if (!foca) return [...first, "."];
  const wrongly = topic.kind === "deaf" && textbook.blamed > blamed ? [", and it accused ", count(textbook.blamed, "healthy node")] : [];
  return foca.tookUs === undefined ? [...first, `; with textbook SWIM, ${isOver ? "not all did" : "not yet"}.`] : [...first, "; with textbook SWIM, in ", duration(foca.tookUs), ...wrongly, "."];
}

// `news` is the topic, its witnesses, and its spread in both runs. Returns the hosts that know or suspect it, and whether others have yet to learn.
export function drawHeadline(news, nowMs, isForming) {
  const { topic, witnesses } = news ?? {}, hasRace = (topic?.status || topic?.isDrain) && witnesses.length > 0;
  const spreads = [news?.ours, ["end", "action"].includes(topic?.kind) ? null : news?.foca];
  const [ours, foca] = spreads.map(spread => hasRace && spread ? progressOf(news, spread) : null);
  const idle = isForming ? "The nodes are forming a cluster…" : "All nodes are well, and probe each other.";
  fill($("headline"), news ? lineOf(news, ours, foca, nowMs) : [idle], parts => parts.map((part, n) => element(n % 2 ? "strong" : "span", part)));
  const showsBlame = ["deaf", "loss", "delay"].includes(topic?.kind);
  [ours, foca].forEach((progress, n) => drawBar($("race").children[n], progress, showsBlame ? spreads[n]?.blamed : undefined, news, nowMs));
  setText($("reason"), topic?.kind === "end" && !ours?.tookUs ? "" : REASONS[topic?.kind] ?? "");
  const lasts = nowMs < topic?.untilMs;
  return { knowing: new Set(lasts && ours?.tookUs !== 0 ? [...ours?.knowing ?? [], ...ours?.avoiding ?? []] : []), isRacing: lasts && [ours, foca].some(one => one && one.knowing.length < witnesses.length) };
}

// The lists of events: those since the page was opened, and the daemon's history. Changes that belong together share a row.
"use strict";
const EVENTS_MAX = 300;
// Equal changes of several objects within this time are one row.
const TOGETHER_MS = 2000;
const NAMES_MAX = 5;
const CAUSES = {
  "probe-timeout": "no answer", refuted: "it answers after all", returned: "back again", contact: "it has answered",
  gossip: "another node reports it", sync: "another node reports it", reaped: "it was away for too long",
  replaced: "another node has taken over its address", spec: "an operator has removed it",
};
// By host name: the last click that has stopped a node of `gossipd dev`, and the row that has the node as suspect.
const clicks = new Map(), suspects = new Map();
// The last row of each status.
const statusRows = new Map();

const duration = ms => ms < 1000 ? `${ms} ms` : ms < 100_000 ? `${(ms / 1000).toFixed(1)} s` : `${Math.round(ms / 60_000)} min`;

function listOf(names) {
  const more = names.length - NAMES_MAX, between = names[0]?.includes(",") ? "; " : ", ";
  return [...names.slice(0, NAMES_MAX).flatMap(name => [between, quote(name)]).slice(1), more > 0 ? ` and ${more} more` : ""];
}

function eventRow(time, className) {
  const date = new Date(time), isToday = date.toDateString() === new Date().toDateString();
  const stamp = element("time", `${isToday ? "" : `${date.toLocaleDateString()} `}${clock(date)}.${String(date.getMilliseconds()).padStart(3, "0")}`);
  const item = element("li"), text = element("span", "", className), times = element("div", "", "dim");
  stamp.dateTime = time;
  stamp.title = date.toLocaleString();
  item.append(stamp, text, times);
  return { item, text, times, at: date.getTime(), names: [] };
}

// ---- since the page was opened ----

function noteClick(name, action) {
  if (action === "kill" || action === "pause") clicks.set(name, { at: Date.now(), word: action === "kill" ? "kill" : "freeze" });
  else clicks.delete(name);
}

function liveRow(time, className) {
  const row = eventRow(time, className);
  $("timeline").prepend(row.item);
  $("no-events")?.remove();
  if ($("timeline").children.length > EVENTS_MAX) $("timeline").lastChild.remove();
  return row;
}

function showNames(row) {
  const [is, has] = row.names.length > 1 ? ["are", "have"] : ["is", "has"];
  if (!row.names.length) row.item.remove();
  row.text.replaceChildren(...listOf(row.names), row.status === "left" ? ` ${has} left the cluster` : ` ${is} ${row.status}${row.why}`);
}

function noteStatus(name, status, why, time) {
  const at = Date.parse(time), suspected = suspects.get(name), click = clicks.get(name);
  let row = statusRows.get(status);
  if (!row?.item.isConnected || at - row.at > TOGETHER_MS || row.names.includes(name)) {
    statusRows.set(status, row = Object.assign(liveRow(time, status), { status, why }));
  }
  row.names.push(name);
  showNames(row);
  if (status === "suspect") suspects.set(name, { row, at });
  else suspects.delete(name);
  if (status !== "down") return;
  clicks.delete(name);
  // The row of the verdict replaces that of the suspicion.
  if (suspected) showNames(Object.assign(suspected.row, { names: suspected.row.names.filter(other => other !== name) }));
  const times = [click && `detected ${duration(at - click.at)} after the ${click.word}`, suspected && `suspect for ${duration(at - suspected.at)}`];
  setText(row.times, times.filter(Boolean).join("; "));
}

function note({ topic, cause, time, old, new: now }) {
  const value = now ?? old;
  if (topic === "members") {
    const name = value.hostname ?? hostname(value.id), why = CAUSES[cause] ? `: ${CAUSES[cause]}` : "";
    if (!now) liveRow(time, "left").text.append(quote(name), ` is no longer listed${why}`);
    else if (old?.status !== now.status) noteStatus(name, now.status, why, time);
    else if (old.availability !== now.availability) {
      const reason = reasonOf(now);
      liveRow(time, "").text.append(quote(name), `: availability is now ${now.availability}${reason && ", reason: "}`, quote(reason));
    }
    refreshSoon();
  } else if (value.service && old?.state !== now?.state) {
    const words = [quote(value.service.name), " on ", quote(hostname(value.node)), now ? ` is ${now.state}` : " is removed"];
    liveRow(time, now?.state ?? "left").text.append(...words);
  }
}

// ---- what the daemon has recorded before ----

// A trouble takes in its suspicion and its end.
function foldTroubles(entries) {
  const folded = [], lasting = new Map();
  for (const entry of entries) {
    const before = lasting.get(entry.id), passedMs = before && Date.parse(entry.time) - Date.parse(before.time);
    lasting.delete(entry.id);
    if (entry.trouble) lasting.set(entry.id, entry);
    if (before?.state === "suspect" && entry.state === "down") [before.isFolded, entry.suspectMs] = [true, passedMs];
    else if (before) before.lastedMs = passedMs;
    const isEnd = before && !entry.trouble && (["ready", "usable"].includes(entry.state) || ["gap", "finding"].includes(entry.kind));
    if (!isEnd) folded.push(entry);
  }
  return folded.filter(entry => !entry.isFolded);
}

function historyRows(entries) {
  const rows = [], last = new Map();
  for (const entry of foldTroubles(entries)) {
    const { time, kind, what, state, trouble, by, why, suspectMs, lastedMs } = entry;
    const key = JSON.stringify([kind, state, by, lastedMs === undefined, kind === "node" || why]);
    let row = last.get(key);
    if (!row || Date.parse(time) - row.at > TOGETHER_MS || row.names.includes(what) || Math.abs(lastedMs - row.lastedMs) > TOGETHER_MS) {
      rows.push(row = Object.assign(eventRow(time, trouble ? "down" : ""), { lastedMs }));
      last.set(key, row);
    }
    row.names.push(what);
    const hasEnded = state === "gone" && ["gap", "finding"].includes(kind);
    row.text.replaceChildren(...listOf(row.names), ": ", hasEnded ? `the ${kind} ends` : quote(state), ...by ? [", by ", quote(by)] : [], ...why ? [" (", quote(why), ")"] : []);
    const times = [suspectMs >= 0 && `suspect for ${duration(suspectMs)}`, lastedMs >= 0 && `lasted ${duration(lastedMs)}`];
    setText(row.times, times.filter(Boolean).join("; "));
  }
  return rows.map(row => row.item).reverse();
}

async function showEarlier() {
  const lines = (await (await request(`/v1/history?since=24h&limit=${EVENTS_MAX}`)).text()).split("\n").filter(Boolean);
  const rest = lines.length >= EVENTS_MAX ? "'gossipctl history' has earlier changes." : "This node has recorded no other change.";
  $("earlier").append(...historyRows(lines.map(line => JSON.parse(line))), element("li", rest, "dim"));
}

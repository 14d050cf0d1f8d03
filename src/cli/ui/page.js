// Shows `cluster`, which `stream.js` keeps, and sends what the buttons ask for. `events.js` has the lists of events.
"use strict";
const isDev = {{DEV}};
const POLL_MS = 3000;
const SOON_MS = 100;
const STATUSES = ["down", "suspect", "ready", "left"];
const SEVERITIES = { problem: "Problem", warning: "Warning", none: "None" };
const SERVICE_SEVERITIES = { down: "problem", "rolled-back": "none", complete: "none" };
const $ = id => document.getElementById(id);
const natural = new Intl.Collator("en", { numeric: true }).compare;
// The last answer of `/v1/status`, round-trip times by node, and the processes of `gossipd dev` by name.
let findings = null, roundTrips = new Map(), processes = new Map();
// The last answer of `/v1/status/services`.
let judged = null;
let wantedStatus = null, wasLive = false, frame = 0;

// ---- text: names, labels and reasons come from other machines ----

// Characters without a shape of their own could reorder or hide others.
const plain = text => String(text).replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, one => `\\u{${one.codePointAt(0).toString(16)}}`);

function setText(node, text) {
  if (node.shown === text) return;
  node.shown = text;
  node.textContent = plain(text);
}

// Setting the same value again would cost the browser a layout.
function setClass(node, className) {
  if (node.className !== className) node.className = className;
}

function setHidden(node, isHidden) {
  if (node.hidden !== Boolean(isHidden)) node.hidden = isHidden;
}

function element(name, text = "", className = "") {
  const node = document.createElement(name);
  if (text) setText(node, text);
  if (className) node.className = className;
  return node;
}

// Text from another machine inside a sentence: its script does not reorder the sentence.
const quote = text => element("bdi", text);
const hostname = id => cluster.members.get(id)?.hostname ?? id;
const clock = date => date.toLocaleTimeString([], { hour12: false });

// ---- lists whose rows stay the same elements, so that an update keeps focus, selection and place ----

// `create(key)` returns a row: its element `line`, and `fill(item)`. Items are sorted, and `order` tells the place of each.
function list(parent, create, title) {
  const rows = new Map();
  return items => {
    const held = document.activeElement, gone = new Set(rows.keys());
    let next = null;
    for (const item of items.slice().reverse()) {
      gone.delete(item.key);
      if (!rows.has(item.key)) rows.set(item.key, create(item.key));
      const row = rows.get(item.key);
      // The others are in order already.
      if (row.order !== item.order) parent.insertBefore(row.line, next);
      row.order = item.order;
      row.fill(item);
      setHidden(row.line, item.isHidden && !row.line.contains(held));
      next = row.line;
    }
    for (const key of gone) {
      rows.get(key).line.remove();
      rows.delete(key);
    }
    if (document.activeElement !== held) (held.isConnected ? held : title).focus({ preventScroll: true });
  };
}

function tableRow(labels, fill) {
  const line = element("tr");
  line.setAttribute("role", "row");
  const cells = labels.map(label => {
    const cell = element("td");
    cell.setAttribute("role", "cell");
    cell.dataset.label = label;
    return cell;
  });
  line.append(...cells);
  return { line, cells, fill };
}

// A value, and smaller text below it.
function value(cell, name) {
  const main = element(name), more = element("div", "", "dim"), box = element("div");
  box.append(main, more);
  cell.append(box);
  return (text, below = "", className = "") => {
    setText(main, text);
    setText(more, below);
    setClass(main, className);
  };
}

function nodeRow() {
  let node;
  const row = tableRow(["Node", "Status", "Availability", "Round trip", "Actions"], item => {
    node = item.node;
    const { status, availability, address, role } = node, process = processes.get(node.hostname);
    showName(item.name, `${address ?? ""} ${role ?? ""}`);
    showStatus(status, node.since && status !== "ready" ? `since ${clock(new Date(node.since))}` : "", `state ${status}`);
    showAvailability(availability ?? "", availability === "active" ? "" : reasonOf(node));
    const rtt = roundTrips.get(node.id);
    setText(row.cells[3], node.self ? "this node" : rtt && status === "ready" ? `${(rtt / 1000).toFixed(2)} ms` : "");
    label(drain, availability === "drain" ? "Activate" : "Drain", availability && status !== "left");
    label(hold, availability === "pause" ? "Activate" : "Pause", availability && availability !== "drain" && status !== "left");
    label(run, process === "ended" ? "Start" : "Kill", process);
    label(pause, process === "paused" ? "Resume" : "Freeze", process && process !== "ended");
  });
  const [showName, showStatus, showAvailability] = ["strong", "span", "span"].map((name, place) => value(row.cells[place], name));
  const buttons = element("div", "", "buttons");
  const button = action => {
    const made = element("button");
    made.onclick = action;
    buttons.append(made);
    return made;
  };
  const label = (button, text, isShown) => {
    if (button.shown !== text) button.setAttribute("aria-label", plain(`${text} ${node.hostname ?? node.id}`));
    setText(button, text);
    // The focus stays in the row.
    if (!isShown && document.activeElement === button) [...buttons.children].find(other => other !== button && !other.hidden)?.focus();
    setHidden(button, !isShown);
  };
  const drain = button(() => node.availability === "drain" ? setAvailability(node, "active") : askToDrain(node));
  const hold = button(() => setAvailability(node, node.availability === "pause" ? "active" : "pause"));
  const run = button(() => control(node.hostname, processes.get(node.hostname) === "ended" ? "start" : "kill"));
  const pause = button(() => control(node.hostname, processes.get(node.hostname) === "paused" ? "resume" : "pause"));
  row.cells[4].append(buttons);
  return row;
}

const reasonOf = node => node.spec?.find(entry => entry.field === "availability")?.reason ?? "";

function serviceRow() {
  const row = tableRow(["Service", "Node", "State", "Address"], ({ endpoint, state }) => {
    setText(name, endpoint.service.name);
    setText(row.cells[1], hostname(endpoint.node));
    setText(shown, state);
    setClass(shown, `state ${state}`);
    const ports = endpoint.ports.map(port => port.target).join(", ");
    setText(row.cells[3], endpoint.addresses.map(address => address.split("/")[0]).join(", ") + (ports && ":" + ports));
  });
  const name = element("strong"), shown = element("span");
  row.cells[0].append(name);
  row.cells[2].append(shown);
  return row;
}

function findingRow() {
  const line = element("li"), severity = element("strong"), what = element("span"), remedy = element("div");
  line.append(severity, " ", what, remedy);
  return { line, fill: ({ finding }) => {
    setClass(line, finding.severity);
    setText(severity, finding.title ?? SEVERITIES[finding.severity] ?? "Note");
    setText(what, finding.what);
    setText(remedy, finding.remedy && `What to do: ${finding.remedy}`);
  } };
}

const showNodes = list($("nodes"), nodeRow, $("nodes-title"));
const showServices = list($("services"), serviceRow, $("services-title"));
const showFindings = list($("findings"), findingRow, $("findings-title"));
const showOutages = list($("outages"), findingRow, $("findings-title"));

// ---- the page ----

function draw() {
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    setClass(document.body, `${isDev ? "dev" : ""} ${cluster.isLive ? "" : "lost"}`);
    if (wasLive !== cluster.isLive) refreshSoon();
    wasLive = cluster.isLive;
    drawFindings();
    drawOutages();
    drawNodes();
    drawServices();
    for (const item of [...$("timeline").children, ...$("earlier").children]) setHidden(item, !fits(item.textContent));
  });
}

const fits = (...texts) => texts.join(" ").toLowerCase().includes($("filter").value.toLowerCase());

function drawFindings() {
  const found = [...findings ?? []];
  if (!cluster.isLive && cluster.loss) found.unshift(lossOfDaemon(cluster.loss));
  if (findings && !found.length) found.push({ severity: "none", what: "", remedy: "" });
  showFindings(found.map((finding, place) => {
    const key = `${finding.code} ${finding.node}`;
    return { key, order: `${finding.severity} ${key}`, finding };
  }));
}

// As the section "Services" of 'gossipctl status'.
function drawOutages() {
  const { unknown, as_wanted, not_judged, exempt, rows = [] } = judged ?? {};
  const counts = new Map([["as wanted", as_wanted]]);
  for (const { state } of rows) counts.set(state, (counts.get(state) ?? 0) + 1);
  const parts = [...counts, ["not judged yet", not_judged], ["exempt", exempt]].filter(([, count]) => count);
  const summary = unknown ? `unknown: ${unknown}` : parts.map(([word, count]) => `${count} ${word}`).join(", ");
  setText($("judged"), `Services: ${summary}`);
  setHidden($("judged"), !summary);
  showOutages(rows.map(({ name, state, what, remedy, finding }) => {
    const key = `${state} ${name}`, severity = SERVICE_SEVERITIES[state] ?? "warning";
    const cause = findings?.find(({ code }) => code === finding);
    return { key, order: key, finding: { severity, title: key, what, remedy: cause ? `see the finding "${cause.what}"` : remedy } };
  }));
}

// A page without a daemon tells it like a finding.
function lossOfDaemon({ status, message }) {
  const last = cluster.heardAt ? ` This page shows the state of ${clock(cluster.heardAt)}.` : "";
  const finding = (what, remedy) => ({ code: "page-lost", severity: "problem", what: what + last, remedy });
  if (status === undefined) return finding(`This page has failed (${message}).`, "reload it");
  if (status === 0) return finding(`'${isDev ? "gossipd dev" : "gossipctl ui"}' does not answer.`, "start it again, and open the address that it prints");
  // The daemon's own finding says why: its node is in no cluster.
  if (status === 409) return finding("The lists below get no changes.", "");
  if (status < 500) return finding(`This page gets no changes: ${message}.`, "");
  const remedy = isDev ? "start or resume a node below" : "run 'systemctl status gossipd' on this machine; the page goes on when the daemon answers";
  return finding(`The daemon does not answer (${message}).`, remedy);
}

function drawNodes() {
  const nodes = [...cluster.members.values()], names = new Set(nodes.map(node => node.hostname));
  // Without a daemon, `gossipd dev` can still start its nodes.
  for (const [name, status] of processes) if (!names.has(name)) nodes.push({ id: name, hostname: name, status });
  const items = nodes.map(node => {
    const name = node.hostname ?? node.id, rank = STATUSES.indexOf(node.status);
    const isHidden = (wantedStatus && node.status !== wantedStatus)
      || !fits(name, node.address, node.status, node.availability, node.role, reasonOf(node));
    return { key: node.id, order: `${rank} ${name}`, rank, name, node, isHidden };
  });
  items.sort((a, b) => a.rank - b.rank || natural(a.name, b.name) || (a.key < b.key ? -1 : 1));
  showNodes(items);
  const shown = items.filter(item => !item.isHidden).length, isFiltered = shown < items.length;
  setText($("shown"), isFiltered ? `${shown} of ${items.length}` : "");
  $("all").hidden = !isFiltered;
  for (const button of $("counts").children) {
    const { status } = button.dataset, count = nodes.filter(node => node.status === status).length;
    setText(button, `${count} ${status}`);
    button.setAttribute("aria-pressed", wantedStatus === status);
    button.hidden = !count && wantedStatus !== status && document.activeElement !== button;
  }
}

function drawServices() {
  const items = [...cluster.endpoints].filter(([, endpoint]) => endpoint.service).map(([key, endpoint]) => {
    const node = cluster.members.get(endpoint.node), service = endpoint.service.name, name = hostname(endpoint.node);
    // As 'endpoint ls --usable' sees it.
    const isDrained = node?.availability === "drain" && endpoint.state === "enabled";
    const state = endpoint.owner_down_since ? "down" : isDrained ? "drained" : endpoint.state;
    return { key, order: `${service} ${name}`, service, name, endpoint, state, isHidden: !fits(service, name, state) };
  });
  items.sort((a, b) => natural(a.service, b.service) || natural(a.name, b.name) || (a.key < b.key ? -1 : 1));
  showServices(items);
  $("no-services").hidden = items.length > 0;
}

// ---- what the buttons do ----

let undo = null, before = null;

// Tells the outcome of a click. `undoIt` takes it back.
function say(text, undoIt = null) {
  if (!$("notice").contains(document.activeElement)) before = document.activeElement;
  undo = undoIt;
  setText($("notice-text"), text);
  $("notice").firstChild.hidden = false;
  if (!undo && document.activeElement === $("undo")) $("close").focus();
  $("undo").hidden = !undo;
}

function closeNotice() {
  $("notice").firstChild.hidden = true;
  (before?.isConnected ? before : $("nodes-title")).focus();
}

async function post(path, body) {
  await request(path, { method: "POST", body: body && JSON.stringify(body) });
}

// A worker may pause or drain itself, and only a manager makes it active again.
const isOfManager = () => cluster.members.get(cluster.node)?.role === "manager";

async function setAvailability(node, availability, reason) {
  const name = node.hostname ?? node.id, former = node.availability;
  try {
    await post(`/v1/members/${node.id}/update`, { availability, ...reason && { reason } });
    say(`${name} is now set to ${availability}.`, availability !== "active" && isOfManager() ? () => setAvailability({ ...node, availability }, former) : null);
  } catch (error) {
    say(`${name} is still set to ${former}: ${error.message}`);
  }
}

function askToDrain(node) {
  setText($("drain-title"), `Drain ${node.hostname ?? node.id}?`);
  setText($("drain-undo"), isOfManager() ? "You can undo this." : "Only a manager can undo this.");
  $("reason").value = "";
  $("drain").onclose = () => {
    if ($("drain").returnValue === "drain") setAvailability(node, "drain", $("reason").value.trim());
  };
  $("drain").returnValue = "";
  $("drain").showModal();
}

async function control(name, action) {
  noteClick(name, action);
  try {
    await post(`/dev/${name}/${action}`);
  } catch (error) {
    say(`${name}: ${error.message}`);
  }
  refreshSoon();
}

// ---- what the event stream leaves out ----

// Calls `task` again and again. The returned function brings the next call forward.
function repeat(task, delay) {
  let timer = 0, isWanted = false;
  const run = async () => {
    [timer, isWanted] = [0, false];
    await task().catch(() => { });
    draw();
    timer = setTimeout(run, isWanted ? SOON_MS : delay());
  };
  run();
  return () => {
    if (timer && !isWanted) {
      clearTimeout(timer);
      timer = setTimeout(run, SOON_MS);
    }
    isWanted = true;
  };
}

const json = async path => (await request(path)).json();
const soon = [
  repeat(async () => { findings = (await json("/v1/status")).findings; }, () => POLL_MS),
  repeat(async () => { judged = await json("/v1/status/services"); }, () => POLL_MS),
  isDev ? repeat(async () => { processes = new Map(Object.entries(await json("/dev/nodes"))); }, () => POLL_MS) : () => { },
];
function refreshSoon() { soon.forEach(call => call()); }
// Round-trip times change all the time. The answer is long in a large cluster.
repeat(async () => {
  roundTrips = new Map((await json("/v1/members")).members.map(({ id, rtt_us }) => [id, rtt_us]));
}, () => POLL_MS + 10 * cluster.members.size);

$("counts").append(...STATUSES.map(status => {
  const button = element("button");
  button.dataset.status = status;
  button.onclick = () => { wantedStatus = wantedStatus === status ? null : status; draw(); };
  return button;
}));
$("all").onclick = () => { wantedStatus = null; $("filter").value = ""; $("nodes-title").focus(); draw(); };
$("filter").oninput = draw;
$("undo").onclick = () => undo();
$("close").onclick = closeNotice;
$("drain-cancel").onclick = () => $("drain").close("");
follow(draw, note);
showEarlier().catch(error => $("earlier").append(element("li", `Not available: ${error.message}`, "dim")));

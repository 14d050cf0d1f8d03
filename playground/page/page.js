// The clock, the file, and the controls. The simulator in the worker knows all else.
import { menuOf, newFile } from "./actions.js";
import { $, button, element, fill, seconds, setAttribute, setText } from "./dom.js";
import { drawHeadline } from "./headline.js";
import { fromLink, toLink } from "./link.js";
import { buildMap, drawMap, placesOf } from "./map.js";
import { paceAt } from "./moments.js";
import { drawResults } from "./results.js";
import { Simulation } from "./simulation.js";
import { drawTraffic } from "./traffic.js";
import { eventWords, kindOf } from "./words.js";

// The cluster forms until then.
const FORMED_MS = 5000;
const FRAME_MS = 30;
const MARKS_MAX = 100;
// As in the plan: the id of a fault tells its event.
const IDS_PER_EVENT = 100_000;
const FILE_BYTES_MAX = 1_000_000;
// The run that is shown: its `source` (text, variant, seed, withFoca), and what its worker has answered.
let run = null;
// The run that is being opened.
let opening = null;
let isPlaying = false, version = "";

function say(text) {
  setText($("notice"), text);
  $("notice").hidden = !text;
}

// ---- opening a file ----

// If the file is refused, the present run stays. Returns whether it was opened.
async function open(source, { atMs = FORMED_MS, plays = true, story = "" } = {}) {
  opening?.end();
  const simulation = opening = new Simulation(), answer = await simulation.ask("open", source);
  opening = null;
  say(answer.error ?? "");
  if (answer.error) {
    simulation.end();
    return false;
  }
  run?.simulation.end();
  const { file, spanMs } = answer;
  run = { simulation, source, spanMs, nowMs: 0, wantedMs: Math.min(atMs, spanMs), observer: 0, picture: null, isStale: true, hasStopped: false };
  setText($("version"), version = answer.version);
  for (const one of document.querySelectorAll("[data-story]")) one.ariaPressed = one.dataset.story === story;
  buildMap(file.regions, openMenu);
  $("observer").replaceChildren(...file.regions.flatMap(region => region.nodes).map(({ name, host }) => Object.assign(element("option", name), { value: host })));
  $("seed").value = source.seed;
  $("with-foca").checked = source.withFoca;
  showFile(file);
  play(plays);
  follow(run);
  return true;
}

async function openStory(story) {
  const answer = await fetch(`stories/${story}.toml`).catch(() => null);
  if (!answer?.ok) return say("The story cannot be loaded. Reload the page.");
  await open({ text: await answer.text(), variant: "", seed: "1", withFoca: true }, { story });
}

async function openLink() {
  if (location.hash.length <= 1) return openStory("vanish");
  try {
    const link = fromLink(location.hash);
    if (await open(link.source)) {
      if (link.version !== version) say(`This link is of gossipd ${link.version.slice(0, 20)}, and this page has ${version}. The run can differ.`);
      return;
    }
    // It can be corrected or downloaded there.
    $("file").value = link.source.text;
  } catch (error) {
    say(error.message);
  }
  if (!run) setText($("about"), "Choose a story, or open a file.");
}

function showFile(file) {
  run.source = { ...run.source, text: file.text, variant: file.variant };
  run.file = file;
  setText($("about"), file.about || "mine.toml");
  $("file").value = file.text;
  $("time").max = run.spanMs;
  const command = `gossip-sim run mine.toml${file.variant && `@${file.variant}`} --seed ${run.source.seed}`;
  setText($("command"), `$ ${command}${run.source.withFoca ? `\n$ ${command} --baseline foca` : ""}`);
  $("marks").replaceChildren(...file.moments.slice(0, MARKS_MAX).map(mark));
  const faultsOf = number => file.faults.filter(({ id }) => Math.floor(id / IDS_PER_EVENT) === number);
  fill($("events"), file.events.map((event, number) => ({ ...event, words: `${eventWords(file.regions, event, faultsOf(number))}.` })), events => events.length ? events.map(eventRow) : [element("li", "None yet. Each click adds one to the file.", "dim")]);
}

function mark({ kind, atMs, words }) {
  const shown = Object.assign(element("i", "▼", kind === "end" ? "ready" : "down"), { title: `${seconds(atMs)}: ${words}`, onclick: () => goTo(atMs - 200) });
  shown.style.left = `${Math.min(100, 100 * atMs / run.spanMs)}%`;
  return shown;
}

function eventRow({ words, at_ms: atMs, for_ms: forMs }, number) {
  const remove = button("Remove", () => edit({ change: "remove_event", what: number }).then(() => $("events-title").focus()));
  remove.ariaLabel = `Remove: ${words}`;
  const time = !Number.isInteger(atMs) ? "" : seconds(atMs) + (!Number.isInteger(forMs) ? "" : ` – ${seconds(atMs + forMs)}`);
  return element("li", "", "", element("time", time), element("span", words), remove);
}

// ---- time ----

function play(plays) {
  isPlaying = plays;
  setText($("play"), plays ? "Pause" : "Play");
  if (run) run.isStale = true;
}

function goTo(ms) {
  if (!run) return;
  Object.assign(run, { wantedMs: Math.max(0, Math.min(Math.round(ms), run.spanMs)), isStale: true });
}

function pace() {
  const { value } = $("speed");
  return value === "auto" ? paceAt(run.file.moments, run.nowMs, run.isRacing) : { rate: +value, untilMs: Infinity, words: "" };
}

// Moves a run towards the wanted time, and shows it.
async function follow(shown) {
  for (let last = performance.now(); shown === run && !shown.hasStopped;) {
    await new Promise(requestAnimationFrame);
    const passedMs = Math.min(performance.now() - last, 250);
    if (passedMs < FRAME_MS && shown.nowMs === shown.wantedMs) continue;
    last = performance.now();
    const moves = isPlaying && !$("menu").open && shown.nowMs === shown.wantedMs;
    if (moves) goTo(Math.min(shown.nowMs + passedMs * pace().rate, Math.ceil(pace().untilMs)));
    if (!shown.isStale && shown.nowMs === shown.wantedMs) continue;
    shown.isStale = false;
    const isResting = !isPlaying || shown.wantedMs === shown.spanMs;
    const answer = await shown.simulation.ask("go", { toMs: shown.wantedMs, observer: shown.observer, isResting });
    if (answer.error) return stop(answer.error);
    Object.assign(shown, { nowMs: answer.nowMs, picture: answer.picture });
    shown.isReplaying &&= shown.nowMs !== shown.wantedMs;
    draw(answer);
  }
}

function stop(why) {
  run.hasStopped = true;
  play(false);
  say(why);
}

function draw({ report, news, messages }) {
  const { nowMs, wantedMs, spanMs, picture, source, file } = run;
  const { knowing, isRacing } = drawHeadline(news, nowMs, nowMs < FORMED_MS);
  run.isRacing = isRacing;
  for (const fault of picture.faults) fault.isDeaf = kindOf(file.faults.find(({ id }) => id === fault.id)) === "deaf";
  drawMap(picture, knowing);
  drawTraffic(messages, placesOf(picture), nowMs, isPlaying ? pace().rate : Math.min(pace().rate, 1));
  setText($("pace"), isPlaying ? pace().words : "");
  setText($("now"), `${(nowMs / 1000).toFixed(1)} s${run.isReplaying || wantedMs - nowMs > 1000 ? " …" : ""}`);
  $("now").dataset.ms = nowMs;
  if (!$("time").matches(":active")) $("time").value = wantedMs;
  setAttribute($("time"), "aria-valuetext", `${Math.floor(wantedMs / 1000)} seconds`);
  if (nowMs === spanMs && isPlaying) play(false);
  if (!report) return;
  drawResults(report, file.regions, spanMs, source.withFoca);
  if (report.broken.length) stop(`The protocol has broken a safety rule (${report.broken.join("; ")}). This is a bug: please download mine.toml, and report it with seed ${source.seed}.`);
}

// ---- clicks ----

async function edit({ change, what }) {
  if (run.hasStopped) return;
  const wasAtTheEnd = run.wantedMs === run.spanMs;
  const answer = await run.simulation.ask("edit", { change, what, clickedMs: run.clickedMs });
  if (answer.isFatal) return stop(answer.error);
  say(answer.error ?? "");
  if (answer.error) return;
  // "To the end" may have been pressed while the simulator was busy with the edit.
  const isFinishing = !wasAtTheEnd && run.wantedMs === run.spanMs;
  run.spanMs = answer.spanMs;
  // The picture has the old numbers of the events, until the file has run again.
  run.isReplaying ||= change === "remove_event";
  if (run.isReplaying) setText($("now"), "…");
  showFile(answer.file);
  goTo(isFinishing ? Infinity : answer.atMs ?? run.wantedMs);
}

function observe(host) {
  Object.assign(run, { observer: host, isStale: true });
  $("observer").value = host;
}

function openMenu(chosen) {
  // An event has the time of the picture.
  if (!run.picture || run.isReplaying || run.wantedMs - run.nowMs > 1000) return say(`The file is running again up to ${seconds(run.wantedMs)}. Wait for that, please.`);
  run.clickedMs = run.nowMs;
  const { title, state, actions } = menuOf(chosen, run.picture);
  setText($("menu-title"), title);
  setText($("menu-state"), state);
  const act = action => async () => {
    if (action.change) await edit(action);
    else if (action.observer !== undefined) observe(action.observer);
    $("menu").close();
  };
  $("actions").replaceChildren(...[...actions, { label: "Cancel" }].map(action => button(action.label, act(action))));
  $("menu").showModal();
}

const typed = () => ({ text: $("file").value, variant: "", seed: $("seed").value.trim(), withFoca: $("with-foca").checked });

for (const one of document.querySelectorAll("[data-story]")) one.onclick = () => openStory(one.dataset.story);
$("own").onclick = () => $("new").showModal();
$("cancel").onclick = () => $("new").close();
$("create").onclick = () => {
  $("new").close();
  open({ text: newFile(+$("new-regions").value, $("new-nodes").value, $("new-loss").value), variant: "", seed: "1", withFoca: false });
};
$("play").onclick = () => {
  if (run && !isPlaying && run.nowMs === run.spanMs) goTo(FORMED_MS);
  play(!isPlaying);
};
$("back").onclick = () => goTo(run?.wantedMs - 5000);
$("finish").onclick = () => goTo(Infinity);
$("time").oninput = () => goTo($("time").value);
$("observer").onchange = () => observe(+$("observer").value);
$("with-foca").onchange = () => run && open({ ...run.source, withFoca: $("with-foca").checked }, { atMs: run.wantedMs, plays: isPlaying });
$("apply").onclick = () => open(typed());
$("open").onclick = () => $("chosen").click();
$("chosen").onchange = async () => {
  const [file] = $("chosen").files;
  if (file?.size > FILE_BYTES_MAX) say(`${file.name} is too large for a scenario file.`);
  else if (file) await open({ ...typed(), text: await file.text() });
  $("chosen").value = "";
};
$("download").onclick = () => {
  const href = URL.createObjectURL(new Blob([run?.source.text ?? $("file").value], { type: "application/toml" }));
  Object.assign(element("a"), { href, download: "mine.toml" }).click();
};
$("link").onclick = async () => {
  if (!run) return;
  history.replaceState(null, "", toLink(run.source, version));
  const isCopied = await navigator.clipboard?.writeText(location.href).then(() => true, () => false);
  say(isCopied ? "The link is copied. It repeats this run." : "The address of this page now repeats this run.");
};
onresize = () => goTo(run?.wantedMs);
onhashchange = openLink;
openLink();

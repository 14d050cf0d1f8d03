// Runs the simulator beside the page. Each message gets one answer.
import { momentsOf, topicAt, witnessesOf } from "./moments.js";
import load, { Session, version } from "./simulator.js";

// The page gets a picture after this much work, also while a long way is left.
const SLICE_MS = 40;
const STEP_MS = 20;
// Messages are kept for this much simulated time.
const MESSAGES_MS = 700;
const MESSAGES_MAX = 4000;
const loaded = load();
let session = null, nextReport = 0, moments = [], messages = [];

function readFile() {
  const file = JSON.parse(session.file());
  moments = momentsOf(file);
  return { ...file, moments };
}

function newsAt(nowMs, nodes) {
  const topic = topicAt(moments, nowMs);
  if (!topic) return null;
  const spread = JSON.parse(session.spread(topic.hosts, topic.status ?? "", topic.atMs, Math.min(topic.untilMs, nowMs + 1)));
  const isSuspected = topic.status === "down" && topic.hosts.some(host => ["suspect", "down"].includes(nodes[host].listed?.status));
  return { topic, isSuspected, witnesses: witnessesOf(moments, topic, [...nodes.keys()], nowMs), ...spread };
}

const requests = {
  open({ text, variant, seed, withFoca }) {
    session = new Session(text, variant, seed, withFoca);
    return { file: readFile(), version: version(), spanMs: session.span_ms() };
  },

  // `change` is add_event, end_event or remove_event.
  edit({ change, what, clickedMs }) {
    // After an earlier edit, the file may still be running again up to the time of this click.
    if (change !== "remove_event" && session.now_ms() < clickedMs) session.run_to(clickedMs);
    const atMs = session[change](what);
    return { atMs, file: readFile(), spanMs: session.span_ms() };
  },

  go({ toMs, observer, isResting }) {
    if (toMs < session.now_ms()) session.rewind();
    const [fromMs, lastMs] = [Math.max(0, toMs - MESSAGES_MS), session.now_ms()];
    const collect = () => messages = messages.concat(JSON.parse(session.messages(fromMs))).slice(-MESSAGES_MAX);
    messages = messages.filter(({ at_us: atUs }) => fromMs * 1000 <= atUs && atUs <= lastMs * 1000);
    for (const end = performance.now() + SLICE_MS; session.now_ms() < toMs && performance.now() < end;) {
      session.run_to(Math.min(toMs, session.now_ms() + STEP_MS));
      collect();
    }
    const nowMs = session.now_ms(), picture = { ...JSON.parse(session.picture(observer)), observer };
    const answer = { nowMs, picture, messages, news: newsAt(nowMs, picture.nodes) }, began = performance.now();
    // The report of a large cluster is much work: it gets a tenth of the time.
    if (began >= nextReport || (nowMs === toMs && isResting)) {
      answer.report = JSON.parse(session.report());
      nextReport = began + Math.max(150, 10 * (performance.now() - began));
    }
    return answer;
  },
};

onmessage = async ({ data }) => {
  try {
    await loaded;
    postMessage(requests[data.request](data));
  } catch (error) {
    // The simulator refuses with a text. Anything else has ended it.
    const isFatal = typeof error !== "string";
    postMessage({ isFatal, error: isFatal ? `The simulator has stopped (${error.message}). The file may need more memory than a page has: try 'gossip-sim run mine.toml'.` : error });
  }
};

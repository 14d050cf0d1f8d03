// Runs the simulator beside the page. Each message gets one answer.
import load, { Session, version } from "./simulator.js";

// The page gets a picture after this much work, also while a long way is left.
const SLICE_MS = 40;
const STEP_MS = 20;
const loaded = load();
let session = null, nextReport = 0;

const requests = {
  open({ text, variant, seed, withFoca }) {
    session = new Session(text, variant, seed, withFoca);
    return { file: JSON.parse(session.file()), version: version(), spanMs: session.span_ms() };
  },

  // `change` is add_event, end_event or remove_event.
  edit({ change, what }) {
    const atMs = session[change](what);
    return { atMs, file: JSON.parse(session.file()), spanMs: session.span_ms() };
  },

  go({ toMs, observer, isResting }) {
    if (toMs < session.now_ms()) session.rewind();
    for (const end = performance.now() + SLICE_MS; session.now_ms() < toMs && performance.now() < end;) {
      session.run_to(Math.min(toMs, session.now_ms() + STEP_MS));
    }
    const nowMs = session.now_ms(), began = performance.now();
    const answer = { nowMs, picture: { ...JSON.parse(session.picture(observer)), observer } };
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

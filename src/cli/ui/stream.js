// What the page knows of the cluster. `follow` reads the daemon's event stream, and goes on after each loss.
//
// All tabs of a browser share six connections to a server, and a stream occupies one. So only the tab that was last opened or shown
// keeps its stream open. The others resume theirs once a second, and close it when they have caught up.

/** @import { Attachment, Conflict, Endpoint, Line, Member } from "./types.js" */
import { Refusal, SILENCE_MS, askOnly, linesOf, now, statusOf } from "./api.js";

const WATCH = "/v1/watch?topics=members,networks,endpoints,conflicts&heartbeat=2s";
const RETRY_MS = 300;
const CATCH_UP_MS = 1000;

const otherTabs = new BroadcastChannel("stream");
let keepsStream = false;

function claimStream() {
  keepsStream = !document.hidden;
  if (keepsStream) otherTabs.postMessage("claimed");
}

/**
 * The key of an endpoint, which is also its id in the history.
 * @param {Pick<Endpoint, "network" | "node" | "id">} endpoint
 */
export const endpointKey = ({ network, node, id }) => `${network}/${node}/${id}`;

/** @type {Record<string, (value: any) => string>} */
const KEYS = {
  members: member => member.id,
  networks: attachment => `${attachment.network}/${attachment.node}`,
  endpoints: endpointKey,
  conflicts: conflict => `${conflict.network}/${conflict.address}`,
};

const emptyLists = () => ({
  /** @type {Map<string, Member>} */
  members: new Map(),
  /** @type {Map<string, Attachment>} */
  networks: new Map(),
  /** @type {Map<string, Endpoint>} */
  endpoints: new Map(),
  /** @type {Map<string, Conflict>} */
  conflicts: new Map(),
});

export const cluster = {
  ...emptyLists(),
  /** Whether the lists are up to date. */
  isLive: false,
  /** @type {unknown} Why they are not. */
  loss: null,
  /** The time of the last line; 0: there was none. */
  heardAt: 0,
  /** The node of the daemon. */
  node: "",
  /** Where the stream resumes; 0: with a snapshot. Revisions are valid for one daemon only. */
  revision: 0,
};

/** @param {string} id */
export const hostname = id => cluster.members.get(id)?.hostname ?? id;

/**
 * @typedef {object} Listener
 * @property {() => void} changed After each change of `cluster`.
 * @property {(change: Line) => void} happened For each change in the stream.
 * @property {(missedSince: number) => void} restarted After each snapshot. Changes since that time are missed; 0: it is the first snapshot.
 */

/** @param {Listener} listener */
export async function follow(listener) {
  otherTabs.onmessage = () => { keepsStream = false; };
  document.addEventListener("visibilitychange", claimStream);
  claimStream();

  for (;;) {
    let hasCaughtUp = false;
    try {
      // Any daemon can send a snapshot.
      const [path, options] = cluster.revision ? [`${WATCH}&since=${cluster.revision}`, {}] : [WATCH, { node: "" }];
      const apply = lineReader(listener);
      // A stream that ends is no loss yet: mostly the daemon, or another one, answers again at once.
      for await (const lines of linesOf(path, options, SILENCE_MS)) {
        lines.forEach(apply);
        if (cluster.isLive) cluster.heardAt = now();
        listener.changed();
        hasCaughtUp ||= lines.some(line => line.type === "synced");
        if (hasCaughtUp && !keepsStream) break;
      }
    } catch (error) {
      // The daemon does not have the changes since then, or another daemon answers.
      if (statusOf(error) === 410) cluster.revision = 0;
      else Object.assign(cluster, { isLive: false, loss: error });
      listener.changed();
    }
    await new Promise(done => setTimeout(done, hasCaughtUp && !keepsStream ? CATCH_UP_MS : RETRY_MS));
  }
}

/**
 * Applies the lines of one stream.
 * @param {Listener} listener
 * @returns {(line: Line) => void}
 */
function lineReader(listener) {
  const isResumed = cluster.revision !== 0;
  const missedSince = cluster.heardAt;
  const { members, networks, endpoints, conflicts } = isResumed ? cluster : emptyLists();
  /** @type {Record<string, Map<string, unknown>>} */
  const lists = { members, networks, endpoints, conflicts };
  let node = "";
  return line => {
    const key = KEYS[line.topic];
    if (line.type === "hello") {
      if (isResumed && line.node !== cluster.node) throw new Refusal(410, "another daemon answers");
      node = line.node;
    } else if (line.type === "item" && key) {
      lists[line.topic].set(key(line.value), line.value);
    } else if (line.type === "change" && key) {
      if (line.new) lists[line.topic].set(key(line.new), line.new);
      else lists[line.topic].delete(key(line.old));
      listener.happened(line);
    } else if (line.type === "synced") {
      Object.assign(cluster, lists, { node, isLive: true });
      askOnly(hostname(node));
      if (!isResumed) listener.restarted(missedSince);
    }
    if (line.type === "lagged") cluster.revision = 0;
    else if (line.type !== "hello" && line.revision) cluster.revision = line.revision;
  };
}

// Sentences about nodes, events and lies.
const list = words => new Intl.ListFormat("en-GB").format(words);
export const duration = us => `${(us / 1e6).toFixed(us < 1e7 ? 2 : 1)} s`;
export const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;

// "paris and 6 nodes of new-york"
export function namesOf(regions, hosts) {
  if (hosts.length > 1 && hosts.length === regions.flatMap(({ nodes }) => nodes).length) return "every node";
  return list(regions.flatMap(({ name, nodes }) => {
    const hit = nodes.filter(({ host }) => hosts.includes(host)).map(node => node.name);
    return hit.length > 1 && hit.length === nodes.length ? name : hit.length > 2 ? `${hit.length} nodes of ${name}` : hit;
  }));
}

// The kind of a fault of the plan. A cut of all packets to its hosts only is "deaf".
export function kindOf({ what: { kind, effect, path }, hosts }) {
  return effect?.kind === "cut" && !path.both && !path.udp_only && hosts.length === 1 && `${path.to}` === `${hosts}` && path.from?.includes(hosts[0]) ? "deaf" : effect?.kind ?? kind;
}

export function faultWords(regions, fault) {
  const { path, effect, every_us: everyUs } = fault.what, kind = kindOf(fault), who = namesOf(regions, fault.hosts);
  if (!path || kind === "deaf") {
    return {
      crash: `${who} lost power`, kill: `The daemon on ${who} was killed`, pause: `The daemon on ${who} froze`, leave: `${who} left the cluster`,
      reboot: `${who} began to reboot`, "crash-service": `${fault.what.service} crashed on ${who}`,
      freeze: `${who} stood still`, link: `The link of ${who} became ${fault.what.download ? "full" : "slow"}`,
      deaf: `${who} went deaf`, lies: `${who} began to tell a lie every ${everyUs / 1e6} s`, slow: `${who} became slow`, clock: `The clock of ${who} went wrong`,
    }[kind] ?? `${who} got the fault “${kind}”`;
  }
  const [from, to] = [path.from, path.to].map(hosts => namesOf(regions, hosts ?? [])), packets = path.udp_only ? "UDP packets" : "packets";
  const isAround = path.both && !path.pairs && new Set([...path.from ?? [], ...path.to ?? []]).size === regions.flatMap(({ nodes }) => nodes).length;
  const way = path.pairs ? `between ${count(path.pairs.length, "pair")} of nodes` : isAround ? `of ${who}` : path.both ? `between ${from} and ${to}` : `from ${from} to ${to}`;
  return {
    cut: isAround && !path.udp_only ? `${who} lost the network` : `All ${packets} ${way} were dropped`,
    loss: `${effect.ppm / 1e4} % of the ${packets} ${way} were lost`,
    delay: `The ${packets} ${way} took ${effect.delay_us / 1000} ms longer`,
  }[kind] ?? `The ${packets} ${way} got the fault “${kind}”`;
}

export function endWords(regions, fault) {
  const who = namesOf(regions, fault.hosts) || "The link";
  return { crash: `${who} got power again`, reboot: `${who} booted`, kill: `The daemon on ${who} started again`, deaf: `${who} could hear again`, lies: `${who} stopped lying`, cut: `${who} came back` }[kindOf(fault)] ?? `${who} recovered`;
}

// `setting` is an availability or a role, if the operator has set one.
export function actionWords(who, setting) {
  return `An operator ${{ drain: "drained", active: "activated", pause: "paused", manager: "promoted", worker: "demoted", remove: "removed" }[setting] ?? "labelled"} ${who}`;
}

// An event of the file, and the faults that it has become.
export function eventWords(regions, event, faults) {
  if (faults.length) return faultWords(regions, { ...faults[0], hosts: faults.flatMap(({ hosts }) => hosts) }) + (faults.length > 1 ? ", in turn" : "");
  const names = [event.hosts].flat(), who = event.hosts === "all" ? "every node" : names.every(name => typeof name === "string") ? list(names) : "some nodes";
  if (event.kind === "set-spec") return actionWords(who, event.availability ?? event.role ?? (event.remove && "remove"));
  return event.kind === "scale" ? `${who} got ${count(event.count, "endpoint")}` : `${who} had the event “${event.kind}”`;
}

// A row of the report's "listed as down", as two sentences.
export function downWords(regions, faults, { observers, subjects, cause, all_us: allUs }) {
  const areAll = new Set([...observers, ...subjects]).size === regions.flatMap(({ nodes }) => nodes).length;
  const who = `${areAll ? "All other nodes" : namesOf(regions, observers)} listed ${namesOf(regions, subjects)} as down.`;
  if (!cause) return [who, ""];
  const fault = faults[cause.delayed_by ?? cause.fault], [since, part] = cause.delayed_by === null ? [fault.from_us, ""] : [fault.to_us, "end of the "];
  return [who, `That took ${duration(allUs - since)} after the ${part}${fault.kind}.`];
}

export const lieWords = (claim, victim) => ({
  left: `${victim} has left!`, maintenance: `${victim} is in maintenance!`, alive: `I speak for ${victim}!`, suspect: `${victim} does not answer!`, down: `${victim} is dead!`,
  moved: `${victim} has moved here!`, invented: "Here is a new member!", "overlay-address": `Send me the traffic of ${victim}!`,
})[claim];

// Why gossipd acts as it does, by the kind of an event.
export const REASONS = {
  crash: "A missed heartbeat starts probes at once. When two more nodes confirm the silence, the node is suspect and gets no traffic. With the default profile, it is down after 3.5 s.",
  reboot: "The node announces its shutdown, so traffic leaves it two seconds before its services stop.",
  "crash-service": "The node's own health check notices the crash, and the node tells all others.",
  freeze: "Traffic leaves a silent machine at once, which is easy to undo. With the default profile, 3 s of silence do not make it down.",
  kill: "The machine refuses the probes, so the daemon is surely gone, and there is no need to wait.",
  pause: "The machine still accepts connections, so gossipd waits some seconds: a short freeze should not move services.",
  cut: "gossipd needs no quorum, so each side lists the nodes that it cannot reach as down, and goes on with the rest.",
  deaf: "To accuse a member, a node needs the answers of two witnesses. A deaf node gets no answers, so it accuses no member.",
  lies: "Only a member can sign for itself, and a failure needs the signatures of two members, so a single liar convinces no node.",
  loss: "A lost probe is repeated over TCP and through other nodes before a node is suspected.",
  delay: "Time-outs follow the measured round trips, and a suspected node can refute the suspicion.",
  leave: "A node that leaves says so itself, so no probe has to fail.",
  action: "A manager signs the change, and each node passes it on.",
  end: "A node that was listed as down announces itself again, and each node passes the news on.",
};

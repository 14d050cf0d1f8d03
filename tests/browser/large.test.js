// The live page with 1,000 nodes and 10,000 endpoints. The daemon is a stand-in, whose objects have the form of a released daemon's.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { launch, root } from "./browser.js";
import { PHONE, open, screenshots, workplace } from "./live.js";

const [NODES, ENDPOINTS, SERVICES] = [1000, 10_000, 1000];
const HOUR_MS = 3_600_000;
const recorded = readFileSync(join(root, "tests/released/0.7.0/api.ndjson"), "utf8").trim().split("\n").map(line => JSON.parse(line));
const answerTo = path => recorded.findLast(({ request }) => request === `GET ${path}`).answer;
const ndjson = lines => lines.map(line => `${JSON.stringify(line)}\n`).join("");
const ago = ms => new Date(Date.now() - ms).toISOString();
const times = (count, make) => Array.from({ length: count }, (_, number) => make(number));

const [member] = answerTo("/v1/members").members;
const members = times(NODES, n => ({ ...member, id: `n${n}`, hostname: `node${n}`, status: "ready", availability: "active", spec: [], self: n === 0 }));
const [endpoint] = answerTo("/v1/endpoints").endpoints;
const endpoints = times(ENDPOINTS, n => {
  const name = `service${Math.floor(n / (ENDPOINTS / SERVICES))}`;
  return { ...endpoint, id: `e${n}`, network: "host", node: `n${n % NODES}`, service: { name }, task: name, state: "enabled", labels: {}, owner_down_since: null };
});

// Each endpoint has failed once. Then a partition has cut off three nodes twice within a minute.
function history() {
  const ofEndpoint = ({ id, node, service }, n) => ["enabled", "unhealthy", "enabled"].map((state, step) => ({
    kind: "endpoint", id: `host/${node}/${id}`, what: `endpoint ${service.name}, node${n % NODES}`, name: service.name, node: `node${n % NODES}`, services: [service.name],
    state, trouble: step === 1, why: step === 1 ? "HTTP status 503" : undefined, time: step ? ago(23 * HOUR_MS - n * 7000 - step * 5000) : "",
  }));
  const steps = [["ready", 30 * HOUR_MS], ["suspect", 60_000], ["down", 57_000], ["ready", 48_000], ["suspect", 30_000], ["down", 27_000], ["ready", 21_000]];
  const ofNodes = steps.flatMap(([state, ms]) => {
    const time = ago(HOUR_MS + ms);
    return [7, 8, 9].map(n => ({ kind: "node", id: `n${n}`, what: `node node${n}`, node: `node${n}`, state, trouble: state !== "ready", time }));
  });
  return ndjson([...endpoints.flatMap(ofEndpoint), ...ofNodes].map((entry, place) => ({ ...entry, seq: place + 1 })));
}

const failure = old => ({ type: "change", topic: "members", cause: "gossip", time: ago(0), old, new: { ...old, status: "down", since: ago(0) } });

// The page takes the state of a service from the daemon.
function verdict(downNodes) {
  const served = new Set(endpoints.filter(({ node }) => !downNodes.has(node)).map(({ service }) => service.name));
  const names = times(SERVICES, n => `service${n}`);
  const rows = names.filter(name => !served.has(name)).map(name => ({ name, state: "down", for_s: 0, what: "0 of 10 endpoints are usable", remedy: "" }));
  const registered = names.map(name => ({ name, state: served.has(name) ? "ready" : "down", failing: 0 }));
  return JSON.stringify({ unknown: null, as_wanted: 0, exempt: 0, not_judged: 0, rows, gone: [], registered });
}

// Returns a function that lets members fail.
async function serveDaemon(context, socket) {
  const streams = new Set();
  const downNodes = new Set();
  const lists = { members, endpoints, networks: members.map(({ id }) => ({ network: "host", name: "host", node: id })) };
  const items = Object.entries(lists).flatMap(([topic, values]) => values.map(value => ({ type: "item", topic, value })));
  const answers = {
    "/v1/self": JSON.stringify(answerTo("/v1/self")),
    "/v1/status": JSON.stringify({ findings: [] }),
    "/v1/status/services": verdict(downNodes),
    "/v1/members": JSON.stringify({ members }),
    "/v1/history": history(),
    "/v1/watch": ndjson([{ type: "hello", node: "n0" }, ...items, { type: "synced", revision: 1 }]),
  };
  const server = createServer(({ url }, answer) => {
    const [path] = url.split("?");
    if (path !== "/v1/watch") return answer.end(answers[path]);
    answer.write(answers[path]);
    streams.add(answer.on("close", () => streams.delete(answer)));
  }).listen(socket);
  await once(server, "listening");
  const send = lines => streams.forEach(stream => stream.write(ndjson(lines)));
  const heartbeats = setInterval(send, 1000, [{ type: "heartbeat", revision: 1 }]);
  context.after(() => {
    clearInterval(heartbeats);
    server.close().closeAllConnections();
  });
  return failed => {
    for (const { id } of failed) downNodes.add(id);
    answers["/v1/status/services"] = verdict(downNodes);
    send(failed.map(failure));
  };
}

test("the page of a large cluster", async context => {
  const { folder, ui } = workplace(context);
  const fail = await serveDaemon(context, join(folder, "socket"));
  const url = await ui(join(folder, "socket"));
  const browser = await launch();
  context.after(() => browser.close());
  const faults = [];
  const page = await open(browser, url, faults);

  await context.test("a partition that recurs is one event for all its nodes", async () => {
    await page.locator("#events").getByText("are down").waitFor();
    const [ready, down] = (await page.locator("#events .what").allInnerTexts()).map(text => text.trim());
    assert.equal(ready, "node7, node8, node9 are ready");
    assert.match(down, /^node7, node8, node9 are down\nsuspect for 3.0 s · 2 times · lasted 1[45] s in all$/);
    assert.deepEqual((await page.locator("#nodes td.name > a").allInnerTexts()).slice(0, 4), ["node7", "node8", "node9", "node0"]);
  });

  await context.test("a phone shows ten nodes at once, and its targets are large", async () => {
    const phone = await open(browser, url, faults, { viewport: PHONE, hasTouch: true, isMobile: true });
    await phone.getByText("sees no problem").waitFor();
    await phone.locator("#events").getByText("are down").waitFor();
    const boxes = selector => phone.locator(selector).evaluateAll(all => all.map(one => one.getBoundingClientRect().toJSON()).filter(box => box.height));
    assert.ok((await boxes("#nodes tbody tr")).filter(box => box.bottom <= PHONE.height).length >= 10);
    const targets = await boxes("header :is(a, input), button, .head a, .strips a");
    assert.deepEqual(targets.filter(box => box.width < 44 || box.height < 44), []);
    await screenshots(phone, "large-narrow");
    await phone.close();
  });

  await context.test("each view has a bounded number of elements, and reports its time to draw", async () => {
    await page.evaluate(() => new PerformanceObserver(list => { globalThis.drawn = list.getEntries().at(-1).duration; }).observe({ type: "measure" }));
    for (const [place, id] of [["services", "services"], ["network=host", "endpoints"], ["events", "events"], ["service=service5", "facts"], ["nodes", "nodes"]]) {
      await page.goto(`${url}#${place}`);
      await page.locator(`#${id}`).waitFor();
      const [elements, ms] = await page.evaluate(() => [document.querySelectorAll("*").length, globalThis.drawn]);
      assert.ok(elements < 6000, `${place}: ${elements}`);
      context.diagnostic(`${place}: ${elements} elements, drawn in ${Math.round(ms)} ms`);
    }
  });

  await context.test("a node that fails comes first, and no other row is made anew", async () => {
    await page.evaluate(() => { globalThis.rows = new Set(document.querySelectorAll("tbody tr")); });
    fail([members[500]]);
    await page.locator("tbody tr:first-child").getByText("node500").waitFor();
    assert.equal(await page.evaluate(() => [...document.querySelectorAll("tbody tr")].filter(row => !globalThis.rows.has(row)).length), 1);
  });

  await context.test("the filter finds a node beyond the first rows, and the button shows further rows", async () => {
    await page.getByRole("button", { name: "Show 100 more of 900" }).click();
    await page.locator("tbody tr").nth(199).waitFor();
    await page.getByRole("searchbox").fill("node999");
    await page.locator("tbody tr:only-child").getByText("node999").waitFor();
    await page.getByRole("searchbox").fill("");
  });

  await context.test("the filter finds the events of one object in a whole day", async () => {
    await page.goto(`${url}#events`);
    for (const [filter, found] of [["node8 is down", "node8 is down"], ["are down 2 times", "node7, node8, node9 are down"], ["service0 node3 unhealthy", "service0 on node3 is unhealthy"]]) {
      await page.getByRole("searchbox").fill(filter);
      await page.getByText(`matches the filter "${filter}"`).waitFor();
      assert.deepEqual(await page.locator("#events .what > :first-child").allInnerTexts(), [found]);
    }
    context.diagnostic(`filtered events: drawn in ${Math.round(await page.evaluate(() => globalThis.drawn))} ms`);
    await page.getByRole("searchbox").fill("");
  });

  await context.test("the loss of half the nodes is two troubles, so that the services do not hide their cause", async () => {
    await page.goto(`${url}#overview`);
    fail(members.slice(501));
    await page.locator("#nodes").getByText("500 down").waitFor();
    await page.locator("#services").getByText("500 down").waitFor();
    const titles = await page.locator("#troubles h3").allInnerTexts();
    assert.deepEqual(titles.map(title => title.split(":")[0]), ["500 services are down", "500 nodes are down"]);
    context.diagnostic(`overview: drawn in ${Math.round(await page.evaluate(() => globalThis.drawn))} ms`);
    await screenshots(page, "large-wide");
  });
  assert.deepEqual(faults, []);
});

// The live page after a night of real daemons: a crash, a failing check and a drain. It leaves screenshots in `target/screenshots`.
import assert from "node:assert/strict";
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { launch } from "./browser.js";
import { PHONE, open, screenshots, startCluster } from "./live.js";

const HOUR_MS = 3_600_000;

// Plays each step, and then moves its entries so many hours back in the files of the stopped daemon.
async function playEarlier({ act, recorded, history }, steps) {
  const begins = [];
  for (const [hours, step] of steps) {
    begins.push({ hours, at: begins.length ? Date.now() : 0 });
    await step();
  }
  await act("node1", "kill");
  const moved = time => new Date(Date.parse(time) - begins.findLast(({ at }) => at <= Date.parse(time)).hours * HOUR_MS).toISOString();
  for (const file of readdirSync(history).map(name => join(history, name))) {
    writeFileSync(file, readFileSync(file, "utf8").replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, moved));
  }
  await act("node1", "start");
  await recorded("this node", "gone");
}

async function playNight(cluster) {
  const { ctl, act, recorded, addService } = cluster;
  const web = {};
  let db;
  await playEarlier(cluster, [
    [30, async () => {
      await recorded("history", "begins");
      for (const node of ["node2", "node3", "node4"]) web[node] = await addService(node, "web", "--port", "80", "--label", "tier=front");
      db = await addService("node6", "db", "--port", "5432", "--label", "engine=<b>postgres</b>");
      await ctl("node5", "endpoint", "add", "cache", "--port", "6379");
      await ctl("node1", "endpoint", "add", "cache", "--port", "6379");
      await ctl("node1", "node", "update", "--label-add", "rack=r7", "--wait", "node4");
      for (const node of ["node1", "node2"]) await ctl(node, "network", "attach", "backend");
      for (const [node, task] of [["node1", "backup"], ["node2", "router"]]) {
        await ctl(node, "endpoint", "set", "--network", "backend", "--task", task, "--address", "10.0.9.5/24");
      }
      await recorded("finding address-conflict", "warning");
    }],
    [17, async () => { await act("node2", "kill"); await recorded("node node2", "down"); }],
    [16.4, async () => { await act("node2", "start"); await recorded("node node2", "ready"); }],
    [13, () => ctl("node1", "node", "drain", "--wait", "--reason", "new disk", "node3")],
    [11, () => ctl("node1", "node", "activate", "--wait", "node3")],
    [8.5, async () => { await ctl("node1", "register", "set", "release", "41"); await recorded("register release", "set"); await act("node1", "kill"); }],
    [7.5, async () => { await act("node1", "start"); await recorded("this node", "gone"); }],
    [4, () => web.node3(503)],
    [3, () => web.node3(200)],
    [0.3, () => ctl("node1", "node", "drain", "--wait", "--reason", "kernel update", "node5")],
    // The endpoint of a notifier is no change by an operator.
    [0.25, () => ctl("node1", "endpoint", "set", "--network", "host", "--task", "notify.ops", "--address", "192.0.2.1/32", "--state", "disabled")],
    [0.2, () => db(500)],
    [0, async () => { await act("node4", "kill"); await recorded("node node4", "down"); }],
  ]);
  return db;
}

const statesOf = strip => strip.locator("i").evaluateAll(pieces => pieces.map(piece => piece.title.split(" ")[0]));
// A busy machine adds suspicions.
const shows = async (strip, pattern) => assert.match((await statesOf(strip)).filter(state => state !== "suspect").join(" "), pattern);

test("the page tells a night with a crash, a failing check and a drain", async context => {
  const cluster = await startCluster(context, 6);
  const setStatusOfDb = await playNight(cluster);
  const browser = await launch();
  context.after(() => browser.close());
  const faults = [];
  const page = await open(browser, cluster.url, faults);
  const strip = name => page.getByRole("link", { name: `${name} in the last 24 h` });
  const names = list => page.locator(`#${list} td.name > a`).allInnerTexts();

  await context.test("the overview says what is broken, since when, and what has changed before", async () => {
    // The daemon has restarted, and watches the failing check for a minute before it judges.
    await page.locator("#troubles li").first().getByText("HTTP status 500").waitFor();
    await page.locator("#troubles li").first().getByText("before").waitFor();
    await page.locator("#troubles").getByText("an address is in use twice").waitFor();
    const first = (await page.locator("#troubles li").first().innerText()).replace(/\s+/g, " ");
    assert.match(first, /^Problem Service db is down for \d+ min since .* 0 of 1 endpoints are usable; unhealthy on node6 for .*: HTTP status 500.* 6 min before: node5 is drained · by node1 · kernel update/);
    assert.match(await page.locator("#troubles").innerText(), /Node node4 is down[^]*With endpoints of web/);
    assert.deepEqual((await names("nodes")).slice(0, 2), ["node4", "node5"]);
    assert.deepEqual(await names("services"), ["db", "web", "cache"]);
    await screenshots(page, "overview-wide");
  });

  await context.test("the strips have the outages, the drains and the gap", async () => {
    await shows(strip("node2"), /^(ready )+down (ready )+unknown ready/);
    await shows(strip("node3"), /^(ready )+drained (ready )+unknown ready/);
    await shows(strip("node5"), /unknown (ready )+drained/);
    await shows(strip("web"), /^(ready )+degraded (ready )+unknown (ready )+degraded (ready |unknown )+degraded/);
    await shows(strip("db"), /ready down( unknown down)?$/);
    const looks = await page.locator("#nodes .legend i").evaluateAll(pieces => pieces.map(piece => {
      const { height, backgroundImage } = getComputedStyle(piece);
      return `${height} ${backgroundImage.split("(")[0]}`;
    }));
    assert.equal(new Set(looks).size, 5, `each state differs by more than its colour: ${looks}`);
  });

  await context.test("a click on a strip shows the events of that moment, at an address that can be shared", async () => {
    await strip("node2").locator("i.bad").click({ position: { x: 1, y: 5 } });
    await page.locator("#moment .marked").getByText("is down").waitFor();
    assert.doesNotMatch(await page.locator("#moment").innerText(), /drained/);
    assert.match(page.url(), /#node=node2&at=/);
    const other = await open(browser, page.url(), faults);
    await other.locator("#moment .marked").getByText(/lasted 36 min/).waitFor();
    assert.match(await other.locator("#facts").innerText(), /gossipd \d+\.\d+/);
    await screenshots(other, "node-wide");
    await other.close();
  });

  await context.test("the view of a service has its labels as text, the reason of its check, and its history", async () => {
    await page.goto(`${cluster.url}#service=db`);
    await page.locator("#endpoints").getByText("HTTP status 500").waitFor();
    assert.match(await page.locator("#facts").innerText(), /engine=<b>postgres<\/b>/);
    assert.match(await page.locator("#events").innerText(), /db on node6 is unhealthy/);
    await screenshots(page, "service-wide");
    await page.goto(`${cluster.url}#node=node4`);
    await page.locator("#facts").getByText("r7", { exact: true }).waitFor();
  });

  await context.test("a network has its conflict, and its endpoints without a service", async () => {
    await page.getByRole("link", { name: "Networks", exact: true }).click();
    await page.getByText("1 conflict").waitFor();
    await screenshots(page, "networks-wide");
    await page.getByRole("link", { name: "backend" }).click();
    assert.match(await page.locator("#conflicts tbody").innerText(), /10\.0\.9\.5\s+backup on node1\s+router on node2/);
    assert.equal(await page.locator("#endpoints").getByText("no service").count(), 2);
    await screenshots(page, "network-wide");
  });

  await context.test("each view fits the width of a phone", async () => {
    const phone = await open(browser, cluster.url, faults, { viewport: PHONE, hasTouch: true, isMobile: true });
    for (const [place, last] of [["overview", "db on node6"], ["node=node4", "rack"], ["service=web", "web on node3"], ["network=backend", "router"]]) {
      await phone.goto(`${cluster.url}#${place}`);
      await phone.getByText(last).first().waitFor();
      assert.equal(await phone.evaluate(() => document.documentElement.scrollWidth), PHONE.width, place);
      await screenshots(phone, `${place.split("=")[0]}-narrow`);
    }
    await phone.close();
  });

  await context.test("each trouble ends with its cause", async () => {
    await page.goto(`${cluster.url}#overview`);
    await setStatusOfDb(200);
    await cluster.act("node4", "start");
    await cluster.ctl("node2", "endpoint", "rm", "router");
    await page.getByText("sees no problem").waitFor();
    await screenshots(page, "calm-wide");
  });
  assert.deepEqual(faults, []);
});

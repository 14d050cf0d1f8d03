// The live page when answers are late or lost, when several operators or tabs work at once, and when its own node fails.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { launch } from "./browser.js";
import { PHONE, WIDE, open, screenshots, startCluster } from "./live.js";

const browser = await launch();
after(() => browser.close());

// A test with a cluster of its own. `openTab` opens the page of `gossipctl ui` on node1, the manager, unless it gets another address.
function story(name, nodes, play) {
  test(name, async context => {
    const tabs = await browser.newContext({ viewport: WIDE, locale: "en-GB", timezoneId: "UTC" });
    context.after(() => tabs.close());
    const cluster = await startCluster(context, nodes);
    const faults = [];
    const openTab = async (url = cluster.url) => {
      const page = await open(tabs, url, faults);
      await page.locator("#nodes tbody tr").nth(nodes - 1).waitFor();
      return page;
    };
    const availabilities = async () => {
      const members = JSON.parse(await cluster.ctl("node1", "node", "ls", "--format", "json"));
      return Object.fromEntries(members.map(member => [member.hostname, member.availability]));
    };
    await play({ ...cluster, context, openTab, availabilities });
    assert.deepEqual(faults, []);
  });
}

const addWeb = (ctl, node) => ctl(node, "endpoint", "add", "web", "--port", "80", "--wait");

story("a service is shown as down soon after one slow answer", 2, async ({ ctl, act, recorded, openTab }) => {
  await addWeb(ctl, "node2");
  const page = await openTab();
  await page.locator("#services").getByText("1 ready").waitFor();
  await new Promise(done => page.route("**/v1/status/services", async route => {
    await sleep(2500);
    done(await route.continue());
  }, { times: 1 }));
  await act("node2", "kill");
  await recorded("node node2", "down");

  // The page asks for the members at a steady rate. So their count is a clock that a busy machine slows down, too.
  let rounds = 0;
  page.on("request", request => { if (request.url().endsWith("/v1/members")) rounds += 1; });
  await page.locator("#troubles").getByText("Service web is down").waitFor();
  assert.ok(rounds <= 4, `after ${rounds} rounds`);
});

story("states that are out of date are marked in each view, until an answer arrives", 1, async ({ ctl, openTab }) => {
  await addWeb(ctl, "node1");
  const page = await openTab();
  await page.locator("#services").getByText("1 ready").waitFor();
  const colourOf = selector => page.locator(selector).first().evaluate(element => getComputedStyle(element).color);
  const isGrey = async () => await colourOf("#services td .state") === await colourOf("#services td .dim");

  await page.route("**/v1/status/services", () => {});
  const mark = page.locator("#troubles").getByText("The states of services are out of date");
  await mark.waitFor();
  assert.match(await page.locator("#troubles").innerText(), /This page shows those of \d+:\d+:\d+/);
  assert.ok(await isGrey());
  await page.getByRole("link", { name: "web", exact: true }).first().click();
  await page.locator("#subject").waitFor();
  assert.ok(await mark.isVisible());

  await page.getByRole("link", { name: "Overview" }).click();
  await page.unrouteAll();
  await page.route("**/v1/status", route => route.abort());
  await page.locator("#troubles").getByText("The findings are out of date").waitFor();
  await mark.waitFor({ state: "detached" });
  assert.ok(!await isGrey());
});

async function drain(page, node) {
  await page.getByRole("button", { name: `Drain ${node}` }).click();
  await page.getByRole("button", { name: "Drain", exact: true }).click();
}

const noticeOf = page => page.locator("#notice span").innerText();
const button = (page, name) => page.getByRole("button", { name, exact: true });
const told = (page, text) => page.locator("#notice").getByText(text).first().waitFor();

// Only node2 serves web, so its drain has to wait for node3.
async function makeLastServer(ctl) {
  for (const node of ["node2", "node3"]) await addWeb(ctl, node);
  await ctl("node3", "endpoint", "disable", "--service", "web");
}
const TURN = "a turn: web first needs a usable endpoint on node3 (disabled)";

story("a drain waits for its turn, says for what, and can be undone to the state of that time", 3, async ({ ctl, openTab, availabilities }) => {
  await makeLastServer(ctl);
  await ctl("node2", "endpoint", "add", "mail", "--port", "25", "--wait");
  const page = await openTab();
  await button(page, "Drain node2").click();
  await page.getByRole("dialog").getByText(TURN).waitFor();
  assert.match(await page.getByRole("dialog").innerText(), /no usable endpoint during the drain: mail/);
  await screenshots(page, "drain-dialog");
  await button(page, "Drain").click();
  await told(page, TURN);
  await screenshots(page, "drain-waits");
  assert.equal((await availabilities()).node2, "active");

  // Other clicks do not hide the drain.
  await button(page, "Pause node1").click();
  await told(page, "node1 is now set to pause.");
  await button(page, "Close").click();
  await told(page, TURN);
  await ctl("node1", "node", "update", "--availability", "pause", "node2");

  await ctl("node3", "endpoint", "enable", "--service", "web");
  await told(page, "Its traffic and its tasks have moved.");
  assert.equal((await availabilities()).node2, "drain");
  await button(page, "Undo").click();
  await told(page, "node2 is now set to pause.");
});

story("a drain that is cancelled, or whose tab is closed, does not happen later", 3, async ({ ctl, openTab, availabilities }) => {
  await makeLastServer(ctl);
  const pages = [await openTab(), await openTab()];
  for (const page of pages) {
    await drain(page, "node2");
    await told(page, TURN);
  }
  await pages[1].close();
  await button(pages[0], "Cancel").click();
  await told(pages[0], "The drain of node2 is cancelled.");

  // A drain that still waited would take its turn now.
  await ctl("node3", "endpoint", "enable", "--service", "web");
  for (let round = 0; round < 2; round += 1) await pages[0].waitForResponse("**/v1/members");
  assert.equal((await availabilities()).node2, "active");
});

story("forcing a drain is a second step, which no repeated Enter confirms", 3, async ({ ctl, openTab, availabilities }) => {
  await makeLastServer(ctl);
  const page = await openTab();
  const forced = [];
  page.on("request", request => request.postData()?.includes('"force":true') && forced.push(request.url()));
  await drain(page, "node2");
  await button(page, "Force…").focus();
  const confirm = button(page, "Force the drain");
  for (let round = 0; round < 2; round += 1) {
    await page.keyboard.press("Enter");
    await confirm.click({ trial: true });
    await page.keyboard.press("Enter");
    await confirm.waitFor({ state: "hidden" });
  }
  assert.deepEqual(forced, []);
  assert.equal((await availabilities()).node2, "active");

  await page.setViewportSize(PHONE);
  await button(page, "Force…").click();
  await page.getByRole("dialog").getByText(/no usable endpoint during the drain: web/).waitFor();
  await screenshots(page, "drain-force-narrow");
  await confirm.click();
  await told(page, "node2 is now set to drain.");
  await told(page, /no usable endpoint during the drain: web/);
  assert.equal((await availabilities()).node2, "drain");
});

story("the daemon's warnings come before a drain can be confirmed, also by an Enter that is held down", 3, async ({ ctl, openTab, availabilities }) => {
  await ctl("node2", "endpoint", "add", "pg", "--port", "5432", "--tag", "primary", "--wait");
  await ctl("node3", "endpoint", "add", "pg", "--port", "5432", "--wait");
  const page = await openTab();
  const asked = Promise.withResolvers();
  await page.route("**/v1/maintenance", asked.resolve, { times: 1 });
  await button(page, "Drain node2").focus();
  await page.keyboard.down("Enter");
  assert.ok(await button(page, "Drain").isDisabled());
  await (await asked.promise).continue();
  await page.getByRole("dialog").getByText("primary.pg").waitFor();
  await page.keyboard.down("Enter");
  assert.ok(await page.getByRole("dialog").isVisible());
  assert.equal((await availabilities()).node2, "active");
});

story("the server of the page forwards no other maintenance, and no drain around the turn", 1, async ({ url, availabilities }) => {
  const headers = { Authorization: `Bearer ${new URL(url).searchParams.get("token")}`, "Content-Type": "application/json" };
  for (const [path, body] of [["/v1/members/node1/update", { availability: "drain" }], ["/v1/maintenance", { action: "disable", all: true }]]) {
    assert.equal((await fetch(new URL(path, url), { method: "POST", headers, body: JSON.stringify(body) })).status, 403, path);
  }
  assert.equal((await availabilities()).node1, "active");
});

story("an Undo that restores a drain takes the turn", 3, async ({ ctl, openTab, availabilities }) => {
  for (const node of ["node2", "node3"]) await addWeb(ctl, node);
  const page = await openTab();
  const asked = Promise.withResolvers();
  await page.route("**/update", asked.resolve, { times: 1 });
  await button(page, "Pause node2").click();
  await ctl("node1", "node", "drain", "--reason", "new disk", "node2");
  await page.locator("#nodes").getByText("1 drained").waitFor();
  await (await asked.promise).continue();
  await told(page, "node2 is now set to pause.");
  await ctl("node3", "endpoint", "disable", "--service", "web");

  await button(page, "Undo").click();
  await page.getByRole("dialog").getByText(TURN).waitFor();
  assert.equal(await page.getByLabel("Reason").inputValue(), "new disk");
  assert.equal((await availabilities()).node2, "pause");
});

story("drains that wait in eight tabs leave the browser connections for the page", 3, async ({ ctl, openTab }) => {
  await makeLastServer(ctl);
  const pages = [];
  while (pages.length < 8) {
    const page = await openTab();
    await drain(page, "node2");
    await told(page, pages.push(page) <= 3 ? TURN : "this browser already follows 3 drains");
  }
  await ctl("node1", "node", "update", "--availability", "pause", "node1");
  for (const page of pages) await page.locator("#nodes").getByText("1 paused").waitFor();
});

story("eight tabs whose requests wait for a connection do not blame the daemon", 1, async ({ context, url, ctl, openTab }) => {
  // As on a busy machine, each answer takes a while.
  let delayMs = 0;
  let answers = 0;
  const slow = createServer(async (asked, answer) => {
    if (asked.url.startsWith("/v1/")) await sleep(delayMs);
    const forwarded = request(new URL(asked.url, url), { method: asked.method, headers: asked.headers }, reply => {
      answers += 1;
      reply.pipe(answer.writeHead(reply.statusCode, reply.headers));
    });
    asked.pipe(forwarded).on("error", () => answer.destroy());
    answer.on("close", () => forwarded.destroy());
  }).listen(0, "127.0.0.1");
  await once(slow, "listening");
  context.after(() => slow.close().closeAllConnections());

  const pages = [];
  const blames = [];
  while (pages.length < 8) {
    const page = await openTab(Object.assign(new URL(url), { port: slow.address().port }).href);
    await page.exposeFunction("blame", text => blames.push(text));
    await page.evaluate(() => new MutationObserver(() => {
      if (document.body.classList.contains("lost")) globalThis.blame(document.body.innerText);
    }).observe(document.body, { subtree: true, childList: true, characterData: true }));
    pages.push(page);
  }
  delayMs = 1500;
  for (const enough = answers + 80; answers < enough && blames.length === 0;) await sleep(100);
  await ctl("node1", "node", "update", "--availability", "pause", "node1");
  assert.deepEqual(blames, []);
  for (const page of pages) await page.locator("#nodes").getByText("1 paused").waitFor();
});

// The page must have a trouble and one event for this name, and both must begin with the last entry of the history that `isCause`.
async function assertOutage(page, ctl, name, isCause) {
  const event = page.locator("#events li", { hasText: `${name} has no usable endpoint` });
  const trouble = page.locator("#troubles li", { has: page.locator("h3", { hasText: name }) });
  await event.first().waitFor();
  assert.equal(await page.locator("#troubles-title .good").count(), 0);
  const history = (await ctl("node1", "history", "--format", "ndjson")).trim().split("\n").map(line => JSON.parse(line));
  const start = Date.parse(history.findLast(isCause).time);
  for (const time of [event.locator(".when time"), trouble.locator(".since time")]) {
    assert.ok(Math.abs(Date.parse(await time.getAttribute("datetime")) - start) < 100, name);
  }
}

story("a service that is disabled has no green headline, and an event", 2, async ({ ctl, recorded, openTab }) => {
  await recorded("history", "begins");
  await addWeb(ctl, "node2");
  const page = await openTab();
  await page.getByText("sees no problem").waitFor();
  await ctl("node2", "endpoint", "disable", "--service", "web");
  await recorded("service web", "no usable endpoint");
  await assertOutage(page, ctl, "web", entry => entry.state === "disabled" && entry.name === "web");
  await ctl("node2", "endpoint", "rm", "web");
  await page.getByText("sees no problem").waitFor();
});

story("a service that is drained has no green headline, and an event", 2, async ({ ctl, recorded, openTab }) => {
  await recorded("history", "begins");
  await ctl("node2", "endpoint", "add", "mail", "--port", "25", "--wait");
  const page = await openTab();
  await page.getByText("sees no problem").waitFor();
  await ctl("node1", "node", "drain", "node2");
  await recorded("service mail", "no usable endpoint");
  await assertOutage(page, ctl, "mail", entry => entry.state === "drain");
});

story("a service whose check has never passed has no green headline, and an event", 1, async ({ ctl, recorded, addService, openTab }) => {
  await recorded("history", "begins");
  const page = await openTab();
  await addService("node1", "web", "--port", "80");
  await ctl("node1", "endpoint", "add", "shop", "--port", "80", "--check", `${new URL(page.url()).origin}/health`);
  await recorded("endpoint shop, node1", "unhealthy");
  await assertOutage(page, ctl, "shop", entry => entry.name === "shop");
});

story("a service without an address has no green headline, nor has an exempt one that is disabled", 1, async ({ ctl, socketOf, openTab }) => {
  const page = await openTab();
  await ctl("node1", "endpoint", "add", "lab", "--port", "80", "--label", "gossipd.monitor=false");
  await ctl("node1", "endpoint", "disable", "--service", "lab");
  await page.locator("#troubles-title").getByText("An exempt service has no usable endpoint").waitFor();

  await ctl("node1", "network", "attach", "backend");
  const write = request({ socketPath: socketOf("node1"), method: "POST", path: "/v1/networks/backend/endpoints" });
  const [answer] = await once(write.end(JSON.stringify({ set: [{ service: { name: "ldap" }, task: "ldap", state: "enabled" }] })), "response");
  assert.equal(answer.resume().statusCode, 200);
  await page.locator("#troubles .warn").getByText("no address on node1").waitFor();
});

story("a tag that is drained or fails has no green headline, and an event from its start", 3, async ({ ctl, recorded, addService, openTab }) => {
  await recorded("history", "begins");
  const setStatusOfPrimary = await addService("node2", "pg", "--port", "5432", "--tag", "primary");
  await addService("node3", "pg", "--port", "5432", "--tag", "replica");
  const page = await openTab();
  await page.getByText("sees no problem").waitFor();
  await ctl("node1", "node", "drain", "node3");
  await page.locator("#events").getByText("node3 is drained").waitFor();
  await assertOutage(page, ctl, "replica.pg", entry => entry.state === "drain");
  await screenshots(page, "tag-drained");
  await ctl("node1", "node", "activate", "node3");
  await page.getByText("sees no problem").waitFor();
  await page.locator("#events li", { hasText: "replica.pg has no usable endpoint" }).getByText("lasted").waitFor();

  await setStatusOfPrimary(503);
  await assertOutage(page, ctl, "primary.pg", entry => entry.state === "unhealthy");
  await page.locator("#troubles").getByText("primary.pg is down").waitFor();
  await page.reload();
  await assertOutage(page, ctl, "primary.pg", entry => entry.state === "unhealthy");
});

story("without its daemon, the page claims no empty lists, and shows no texts of the system", 1, async ({ ctl, act, openTab }) => {
  await addWeb(ctl, "node1");
  const page = await openTab();
  await page.locator("#services").getByText("1 ready").waitFor();
  const assertPlain = async () => {
    await page.locator("#troubles").getByText("The daemon does not answer").waitFor();
    assert.doesNotMatch(await page.locator("body").innerText(), /os error|fetch|signal|abort|None|No node|No network|no such/i);
  };
  await act("node1", "kill");
  await assertPlain();
  await button(page, "Pause node1").click();
  await told(page, "The result is not known");
  await button(page, "Drain node1").click();
  await page.getByRole("dialog").getByText("gossipd is not running").waitFor();
  await assertPlain();

  await page.reload();
  for (const place of ["services", "nodes", "networks", "service=web", "overview"]) {
    await page.evaluate(place => { globalThis.location.hash = place; }, place);
    await page.locator("#tabs [aria-current]", { hasText: new RegExp(place.split("=")[0], "i") }).waitFor();
    await assertPlain();
  }
  await screenshots(page, "daemon-away");
  await act("node1", "start");
  await page.locator("#services").getByText("1 ready").waitFor();
});

story("more tabs than a browser has connections all follow the cluster, and can drain", 3, async ({ ctl, act, openTab }) => {
  await addWeb(ctl, "node3");
  const pages = [];
  while (pages.length < 8) pages.push(await openTab());
  await drain(pages[0], "node2");
  await button(pages[0], "Undo").waitFor();
  assert.equal(await noticeOf(pages[0]), "node2 is now set to drain.");

  await act("node3", "kill");
  for (const page of pages) {
    await page.locator("#troubles").getByText("Service web is down").waitFor();
    await page.locator("#nodes").getByText("1 down").waitFor();
    await page.locator("#nodes").getByText("1 drained").waitFor();
    assert.doesNotMatch(await page.locator("#events").innerText(), /Gap on this page/);
  }
});

story("the page of gossipd dev keeps the history of its node when an earlier node returns", 3, async ({ ctl, act, recorded, openTab, devUrl }) => {
  for (const node of ["node1", "node2"]) await addWeb(ctl, node);
  await recorded("history", "begins", "node3");
  const page = await openTab(devUrl);
  await page.getByRole("link", { name: "Events", exact: true }).click();
  const events = page.locator("#events");
  // Two failures within a moment are one event.
  const outageOf = node => events.locator(".what > :first-child", { hasText: new RegExp(`${node}.* down`) }).first();
  for (const node of ["node2", "node1"]) {
    await act(node, "kill");
    await outageOf(node).waitFor();
  }
  await events.getByText("Service web has no usable endpoint").waitFor();

  for (const node of ["node1", "node2"]) await act(node, "start");
  await recorded("this node", "gone");
  // Only the history has the writes of registers.
  await ctl("node1", "register", "set", "release", "41");
  await events.getByText("Register release is set").waitFor();
  assert.equal(await page.locator("#observer").innerText(), "on node3");
  assert.doesNotMatch(await events.innerText(), /Gap on node3: gossipd did not run/);
  for (const outage of [outageOf("node1"), outageOf("node2"), events.getByText("web has no usable endpoint")]) assert.ok(await outage.isVisible());

  await page.reload();
  await events.getByText("Gap on node1: gossipd did not run").waitFor();
});

story("the page of gossipd dev reads the history of its next node at once, also after a slow answer", 2, async ({ act, recorded, openTab, devUrl }) => {
  await recorded("history", "begins", "node2");
  const page = await openTab(devUrl);
  await new Promise(done => page.route("**/v1/history?*", async route => {
    await sleep(3000);
    done(await route.continue());
  }, { times: 1 }));
  await page.waitForResponse("**/v1/members");

  const read = page.waitForRequest(request => request.url().includes("/v1/history") && request.headers()["gossipd-node"] === "node2");
  await act("node1", "kill");
  await page.locator("#observer").getByText("on node2").waitFor();
  let rounds = 0;
  page.on("request", request => { if (request.url().endsWith("/v1/members")) rounds += 1; });
  await read;
  assert.ok(rounds <= 2, `after ${rounds} rounds`);
  await page.locator("#events").getByText("node1 is down").waitFor();
});

story("a drain shows no endpoint in which gossipd keeps its record of maintenance", 2, async ({ ctl, openTab }) => {
  for (const node of ["node1", "node2"]) await addWeb(ctl, node);
  const page = await openTab();
  await page.getByRole("link", { name: "Events", exact: true }).click();
  await ctl("node1", "node", "drain", "node2");
  await ctl("node1", "node", "activate", "node2");
  await page.locator("#events").getByText("node2 is active").waitFor();
  assert.doesNotMatch(await page.locator("#events").innerText(), /gossipd-(turn|maintenance)/);
});

story("a double-click on Pause changes one node, although the rows move", 3, async ({ openTab, availabilities }) => {
  const page = await openTab();
  await page.getByText("sees no problem").waitFor();
  const updates = [];
  page.on("request", request => request.method() === "POST" && updates.push(request.url()));
  await page.getByRole("button", { name: "Pause node3" }).click();
  await page.locator("#nodes tbody tr:first-child").getByText("node3").waitFor();
  assert.equal(await page.locator("button:hover").getAttribute("aria-label"), "Pause node2");
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });

  // A request of that click would precede the next poll.
  await page.waitForResponse("**/v1/members");
  assert.equal(updates.length, 1);
  assert.deepEqual(await availabilities(), { node1: "active", node2: "active", node3: "pause" });
});

story("Undo applies only to its own change", 2, async ({ ctl, openTab, availabilities }) => {
  const page = await openTab();
  const undo = async () => {
    const notice = await noticeOf(page);
    await page.getByRole("button", { name: "Undo" }).click();
    await page.getByText(notice).waitFor({ state: "detached" });
  };
  await page.getByRole("button", { name: "Pause node2" }).click();
  await page.getByText("node2 is now set to pause.").waitFor();
  await ctl("node1", "node", "drain", "node2");
  await undo();
  assert.equal((await availabilities()).node2, "drain");
  assert.equal(await noticeOf(page), "Nothing was undone: node2 was set to drain by node1 after your change.");

  // A change from the time of the dialog survives, too.
  await ctl("node1", "node", "activate", "node2");
  await page.getByRole("button", { name: "Drain node2" }).click();
  await ctl("node1", "node", "update", "--availability", "pause", "--reason", "new fan", "node2");
  await page.locator("#nodes").getByText("new fan").waitFor();
  await page.getByRole("button", { name: "Drain", exact: true }).click();
  await page.locator("#nodes").getByText("1 drained").waitFor();
  await page.getByText("node2 is now set to drain.").waitFor();
  await undo();
  assert.equal((await availabilities()).node2, "pause");
  await page.locator("#nodes").getByText("new fan").waitFor();
});

story("a drain without an answer has an unknown result, and a refused one has none", 2, async ({ act, openTab }) => {
  const page = await openTab();
  const outcomeOf = async mishap => {
    await button(page, "Drain node2").click();
    await button(page, "Drain").click({ trial: true });
    await mishap();
    await button(page, "Drain").click();
    await button(page, "Close").waitFor();
    const notice = await noticeOf(page);
    await button(page, "Close").click();
    return notice;
  };
  const misname = route => route.continue({ postData: route.request().postData().replace(/"nodes":\[.*?\]/, '"nodes":["nonsense"]') });
  assert.match(await outcomeOf(() => page.route("**/v1/maintenance", misname)), /^node2 was not set to drain: .*nonsense/);
  await page.unrouteAll();

  assert.match(await outcomeOf(() => act("node1", "pause")), /^The result is not known/);
  await act("node1", "resume");

  await page.getByText("sees no problem").waitFor();
  await button(page, "Pause node1").click({ trial: true });
  await act("node1", "pause");
  await button(page, "Pause node1").click();
  const silence = await noticeOf(page);
  await act("node1", "resume");
  assert.match(silence, /^The result is not known/);
  await page.locator("#events").getByText("node1 is paused").waitFor();
});

story("a service that is down comes before a later problem of the cluster", 4, async ({ ctl, act, openTab, urlOf }) => {
  await addWeb(ctl, "node2");
  const page = await openTab(await urlOf("node3"));
  await act("node2", "kill");
  await page.locator("#troubles").getByText("Service web is down").waitFor();
  await act("node1", "kill");
  // The order can depend on the start of the finding, which the history brings later.
  await page.locator("#troubles li", { has: page.locator("h3", { hasText: "no manager is reachable" }) }).locator(".since").waitFor();
  const [first, second] = await page.locator("#troubles h3").allInnerTexts();
  assert.equal(first, "Service web is down");
  assert.match(second, /^No manager is reachable/);
});

story("the filter matches the visible text of events, and an empty list names the filter", 2, async ({ ctl, openTab }) => {
  const page = await openTab();
  await ctl("node1", "node", "update", "--label-add", "rack=r7", "node1");
  await ctl("node1", "node", "drain", "--reason", "new disk", "node2");
  await page.locator("#events").getByText("node1, label rack: set to r7").waitFor();
  await page.locator("#events").getByText("node2 is drained").waitFor();

  for (const filter of ["drained", "node2 is drained", "by node1 new disk"]) {
    await page.getByRole("searchbox").fill(filter);
    await page.locator("#events p.dim", { hasText: new RegExp(`No change|"${filter}"`) }).waitFor();
    assert.deepEqual(await page.locator("#events .what > :first-child").allInnerTexts(), ["node2 is drained"], filter);
  }

  await page.getByRole("searchbox").fill("zebra");
  await page.getByText('No event of the last day matches the filter "zebra".').waitFor();
  await page.getByText('No node matches the filter "zebra".').waitFor();
});

story("findings are shown by their parts, whatever their words", 2, async ({ act, openTab }) => {
  const part = (code, what) => ({ code, report: null, kind: null, what, remedy: `${what} remedy`, nodes: [], services: [] });
  const finding = (code, ...parts) => ({ ...part(code, parts.map(({ what }) => what).join("; ")), severity: "warning", parts });
  const ofAgent = part("tasks-failing", "plum; pear");
  let reports = [ofAgent, part("program-report", "lime: fig")];
  const page = await openTab();
  await page.route("**/v1/status", route => route.fulfill({ json: { findings: [
    finding("members-down", part("members-down", "oak: elm; ash: fir"), part("members-down", "yew; box")),
    finding("tasks-failing", ofAgent),
    finding("program-report", ...reports),
  ] } }));
  await act("node2", "kill");
  const down = page.locator("#troubles li", { hasText: "Node node2 is down" });
  await down.getByText("yew").first().waitFor();
  const titles = async () => (await page.locator("#troubles h3").allInnerTexts()).sort();
  assert.equal(await down.locator(".story > p").first().innerText(), "yew; box");
  assert.deepEqual(await titles(), ["Lime: fig", "Node node2 is down", "Plum; pear"]);

  reports = [ofAgent];
  await page.locator("#troubles h3", { hasText: "lime" }).waitFor({ state: "detached" });
  assert.deepEqual(await titles(), ["Node node2 is down", "Plum; pear"]);
});

story("a tag that is down is a problem of its own, and its service is not down", 2, async ({ addService, openTab }) => {
  const setStatusOfPrimary = await addService("node1", "pg", "--port", "5432", "--tag", "primary", "--tag", "writer");
  await addService("node2", "pg", "--port", "5432", "--tag", "replica");
  const page = await openTab();
  await page.locator("#services").getByText("1 ready").waitFor();
  await setStatusOfPrimary(503);
  const problems = page.locator("#troubles li.bad h3");
  await problems.nth(1).waitFor();
  assert.deepEqual((await problems.allInnerTexts()).sort(), ["primary.pg is down", "writer.pg is down"]);
  assert.equal(await page.locator("#services td .state").innerText(), "degraded");
  assert.match(await page.locator("#services td.why").innerText(), /primary\.pg/);

  await problems.getByRole("link", { name: "primary.pg" }).click();
  const inView = page.locator("#subject").getByText("primary.pg is down");
  await inView.waitFor();
  assert.match(page.url(), /#service=pg$/);
  await setStatusOfPrimary(200);
  await inView.waitFor({ state: "detached" });
});

story("events do not depend on the texts of the history, and entries of an earlier version show theirs", 2, async ({ ctl, act, recorded, openTab }) => {
  await recorded("history", "begins");
  await ctl("node2", "endpoint", "add", "web", "--task", "web-a", "--port", "80", "--wait");
  await recorded("endpoint web-a, node2", "enabled");
  await act("node2", "kill");
  await recorded("node node2", "down");

  const page = await openTab();
  async function eventsWith(change) {
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.route("**/v1/history*", async route => {
      const lines = (await (await route.fetch()).text()).split("\n").filter(Boolean);
      await route.fulfill({ body: lines.map(line => JSON.stringify(change(JSON.parse(line)))).join("\n") });
    });
    await page.reload();
    await page.locator("#events").getByText("is down").waitFor();
    return page.locator("#events").innerText();
  }

  const reworded = await eventsWith(entry => ({ ...entry, what: "lorem", why: entry.why && "ipsum; dolor" }));
  assert.match(reworded, /node2 is down\s+no answer; unusable meanwhile: 1 of web/);
  assert.match(reworded, /web-a on node2 is enabled/);

  const earlier = await eventsWith(entry => ({ ...entry, name: undefined, cause: undefined, endpoint_counts: undefined }));
  assert.match(earlier, /node2 is down\s+probe-timeout; unusable meanwhile: 1 of web/);
  assert.match(earlier, /Endpoint web-a, node2 is enabled/);
});

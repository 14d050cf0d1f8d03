// The playground in Chromium, beside the native gossip-sim. playground/README.md says how to run these tests.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { launch, programs, root, servePlayground, showTime } from "./browser.js";

const [browser, address, work] = [await launch(), await servePlayground(), mkdtempSync(join(tmpdir(), "playground-"))];
after(() => browser.close().then(() => rmSync(work, { recursive: true })));
const STORIES = { "A machine vanishes": "loses power", "A region is cut off": "Tokyo is cut off", "A node is deaf": "receives none", "A member lies": "false claims" };
const SMALL = 'seconds = 20\n[[region]]\nname = "a"\nnodes = 3\n';

const linkOf = (file, more = {}) => `#${new URLSearchParams({ version: "0", seed: 1, length: file.length, file, ...more })}`;
const named = (page, name) => page.getByRole("button", { name, exact: typeof name === "string" });
const squeezed = text => text.replace(/\s+/g, " ").trim();

// Each test fails if the page has an error, or asks another address.
async function visit(context, link = "", width = 1280) {
  const page = await browser.newPage({ viewport: { width, height: 900 } }), faults = [];
  page.setDefaultTimeout(300_000);
  page.on("pageerror", error => faults.push(error.message));
  page.on("console", message => message.type() === "error" && faults.push(message.text()));
  page.on("request", request => request.url().replace(/^blob:/, "").startsWith(address) || faults.push(request.url()));
  context.after(() => page.close().then(() => assert.deepEqual(faults, [])));
  await page.goto(address + link);
  return page;
}

const byClick = target => target.click();

// With the tab key up to the target or to its region, then with arrow keys.
async function byKeyboard(target) {
  await target.waitFor();
  for (let presses = 0; presses < 200; presses++) {
    const key = await target.evaluate(wanted => {
      const held = document.activeElement;
      if (held === wanted) return "Enter";
      if (!wanted.matches(".node") || held.parentNode !== wanted.parentNode) return "Tab";
      return held.compareDocumentPosition(wanted) & Node.DOCUMENT_POSITION_FOLLOWING ? "ArrowRight" : "ArrowLeft";
    });
    await target.page().keyboard.press(key);
    if (key === "Enter") return;
  }
  assert.fail(`the keyboard does not reach ${target}`);
}

async function choose(page, use, what, action) {
  await page.locator("#now", { hasText: /s$/ }).waitFor();
  await use(named(page, what));
  await use(page.locator("#menu").getByRole("button", { name: action, exact: true }));
  await page.locator("#menu").waitFor({ state: "hidden" });
}

const timeIsPast = (page, seconds) => page.waitForFunction(wanted => parseFloat(document.getElementById("now").value) >= wanted, seconds);

async function traceAtTheEnd(page, use = byClick) {
  await timeIsPast(page, 1);
  await use(named(page, "To the end"));
  await page.locator("#printed").waitFor();
  return page.locator("#trace").innerText();
}

// Downloads the file, and compares the page with the commands that it shows.
async function compareWithNative(page, use = byClick) {
  const trace = await traceAtTheEnd(page, use);
  const [download] = await Promise.all([page.waitForEvent("download"), use(named(page, "Download mine.toml"))]);
  await download.saveAs(join(work, download.suggestedFilename()));
  const commands = (await page.locator("#command").innerText()).split("\n").map(line => line.split(" ").slice(2));
  const [ours, foca] = commands.map(words => spawnSync(join(programs, "gossip-sim"), words, { cwd: work, encoding: "utf8" }).stdout);
  assert.equal(ours.match(/^trace +(\w+)/m)[1], trace);
  assert.equal(await page.locator("#text").textContent(), ours);
  for (const row of await page.locator(".share").allInnerTexts()) assert.ok(squeezed(ours).includes(squeezed(row)), `${row} in ${ours}`);
  const times = text => [...text.matchAll(/([\d.]+) (m?s) after the (?:end of the )?(\w+)/g)].map(([, number, unit, kind]) => [unit === "s" ? +number : number / 1000, kind]);
  for (const [list, printed] of [["#downs", ours], ...await page.locator("#foca b").count() ? [["#foca", foca]] : []]) {
    const shown = times(await page.locator(list).innerText()), native = times(printed);
    assert.deepEqual(shown.map(([, kind]) => kind), native.map(([, kind]) => kind));
    shown.forEach(([seconds], row) => assert.ok(Math.abs(seconds - native[row][0]) < 0.011, `${seconds} s in ${printed}`));
  }
  return trace;
}

for (const [story, sentence] of Object.entries(STORIES)) {
  for (const [way, use] of [["clicks", byClick], ["keyboard", byKeyboard]]) {
    test(`story "${story}" with further faults by ${way} has the native hash and figures`, async context => {
      const page = await visit(context);
      await timeIsPast(page, 5);
      await use(named(page, story));
      await page.getByRole("heading", { name: sentence }).waitFor();
      await page.locator("#downs b").first().waitFor();
      await choose(page, use, /^paris-3:/, "Kill the process");
      await named(page, /^paris-3: listed as down; in truth: killed/).waitFor();
      await choose(page, use, /^paris-3:/, "Start the process");
      await choose(page, use, /^new-york-2:/, "Drain");
      await choose(page, use, /^paris – new-york:/, "Delay by 200 ms");
      await use(named(page, "5 s back"));
      await compareWithNative(page, use);
      assert.match(readFileSync(join(work, "mine.toml"), "utf8"), /kind = "kill"\nhosts = "paris-3"\nat_ms = \d+\nfor_ms = \d+\n/);
      assert.equal(await page.locator("#foca b").count() > 0, story !== "A member lies");
    });
  }
}

test("each action of an own cluster is an event, and the link repeats the run", async context => {
  const page = await visit(context);
  await named(page, "Your own cluster…").click();
  await page.getByLabel("Nodes in each").selectOption("5");
  await named(page, "Start").click();
  await page.getByRole("heading", { name: "Your own cluster", exact: true }).waitFor();
  await timeIsPast(page, 5);
  const ofNodes = ["Power off", "Pause the process", "Cut", "Delay by 200 ms", "Lose 30 % of the packets", "Make it deaf", "Let it lie"];
  for (const [place, action] of ofNodes.entries()) await choose(page, byClick, new RegExp(`^${place < 4 ? `paris-${place + 2}` : `tokyo-${place - 2}`}:`), action);
  await choose(page, byClick, /^paris – tokyo:/, "Cut from paris to tokyo only");
  await named(page, "paris – tokyo: ✕ cut →").waitFor();
  await choose(page, byClick, "new-york", "Lose 30 % of the packets");
  await named(page, /^Remove: .* froze/).click();
  await page.locator("#events li").nth(8).waitFor({ state: "detached" });
  await choose(page, byClick, /^tokyo-4:/, "End the lies");
  const trace = await compareWithNative(page);
  assert.match(readFileSync(join(work, "mine.toml"), "utf8"), /kind = "lies"[^[]*for_ms = \d+/);
  await named(page, "Copy link").click();
  assert.equal(await traceAtTheEnd(await visit(context, new URL(page.url()).hash)), trace);
});

test("the reference runs have their reference hashes", async context => {
  const references = [...readFileSync(join(root, "sim/tests/it/snapshots/it__reference__runs_have_their_reference_traces.snap"), "utf8").matchAll(/^(S\w+)@?(\S*) (\w{32})$/gm)];
  const files = readdirSync(join(root, "sim/scenarios")).map(name => readFileSync(join(root, "sim/scenarios", name), "utf8"));
  assert.equal(references.length, 16);
  for (const [, number, variant, trace] of references) {
    // Only the catalogue has twins with the default profile. A user's file names its profile, and has no table with the bounds of a twin.
    const original = files.find(text => text.includes(`number = "${number}"`));
    const file = `profile = "patient"\n${original.replace(/^\[patient\]\n(.+\n)*/m, "")}`;
    const page = await visit(context, linkOf(file, { variant: variant.replace(/-?patient$/, "") }));
    assert.equal(await traceAtTheEnd(page), trace, `${number}@${variant}`);
    await page.close();
  }
});

test("the example of gossip-sim opens as a file, takes a click, and has the native hash", async context => {
  const page = await visit(context);
  await page.locator("#chosen").setInputFiles(join(root, "sim/scenarios/example.toml"));
  await page.getByRole("heading", { name: "Dublin" }).waitFor();
  await timeIsPast(page, 5);
  await choose(page, byClick, /^dublin-2:/, "Power off");
  await compareWithNative(page);
});

test("a file with named nodes and services opens, names the service that is down, and has the native hash", async context => {
  const file = `profile = "patient"
node = [{ name = "web1" }, { name = "web2" }, { name = "db1" }]
service = [{ name = "web", hosts = ["web1", "web2"] }, { name = "db", hosts = "db1" }]
event = [{ kind = "reboot", hosts = "db1", at_ms = 5_000, for_ms = 5_000 }, { kind = "crash-service", service = "web", hosts = "web2", at_ms = 6_000 }]
`;
  const page = await visit(context, linkOf(file));
  await compareWithNative(page);
  assert.match(squeezed(await page.locator("#requests").innerText()), /^db: down for .* web: 50 % failed for /);
});

test("damaged, oversized and foreign links give a sentence, and a story still plays", async context => {
  for (const [link, sentence] of [
    ["#nonsense", /damaged or was cut off/],
    [linkOf(SMALL).slice(0, -4), /damaged or was cut off/],
    [linkOf("#".repeat(70_000)), /too long/],
    [linkOf(`#${"a".repeat(70_000)}`), /this page takes 65536/],
    [linkOf(SMALL.replace("3", "201")), /201 nodes, and this page runs 200. 'gossip-sim run/],
    [linkOf(SMALL.replace("20", "600_000")), /lasts 600000 s/],
    [linkOf(`${SMALL}[[event]]\nkind = "crsh"`), /mine.toml:6: .*did you mean `crash`/],
    [linkOf(`${SMALL}[program]\ncommand = ["true"]\ncheck = ["true"]`), /--real --allow-program/],
    [linkOf(SMALL, { seed: "-1" }), /whole number/],
    [linkOf(`${SMALL}[[event]]\nkind = "crash"\nat_ms = 6000\nhosts = { range = [0, 4_000_000_000] }`), /simulator has stopped|no host/],
    [linkOf(SMALL), /link is of gossipd 0, .* can differ/],
  ]) {
    const page = await visit(context, link);
    await page.getByRole("alert").filter({ hasText: sentence }).waitFor();
    await named(page, "A machine vanishes").click();
    await page.getByRole("heading", { name: "loses power" }).waitFor();
    await page.close();
  }
});

test("text of a link becomes no markup, and endless work leaves the page usable", async context => {
  const markup = "<img src=x onerror=alert(1)>";
  const page = await visit(context, linkOf(`about = "${markup}"\n${SMALL}[[event]]\nkind = "lies"\nhosts = "all"\nat_ms = 5000\nfor_ms = 9000\nevery_us = 1`, { version: markup }));
  await page.getByRole("heading", { name: markup }).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await named(page, "A node is deaf").click();
  await page.getByRole("heading", { name: "receives none" }).waitFor();
  await page.locator("#downs b").first().waitFor();
});

test("page on a phone has large targets and no sideways scrolling", async context => {
  const page = await visit(context, "", 390);
  await page.locator("#downs b").first().waitFor();
  const small = await page.locator("button:visible, select:visible").evaluateAll(all => all.filter(one => Math.min(one.offsetWidth, one.offsetHeight) < 44).map(one => one.outerHTML));
  assert.deepEqual([small, await page.evaluate(() => document.documentElement.scrollWidth)], [[], 390]);
});

async function pausedStory(context, story) {
  const page = await visit(context);
  await page.getByRole("heading", { name: "loses power" }).waitFor();
  if (story) await named(page, story).click().then(() => page.getByRole("heading", { name: STORIES[story] }).waitFor());
  await named(page, "Pause").click();
  return page;
}

const hasDrawing = page => page.locator("#traffic").evaluate(canvas => canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data.some(Boolean));

test("nodes light up as they learn of a crash, and a second fault leaves its time", async context => {
  const page = await pausedStory(context), lit = new Set();
  for (let ms = 5500; ms <= 6600; ms += 50) lit.add(await showTime(page, ms).then(() => page.locator(".node.knows").count()));
  assert.ok(lit.has(0) && lit.has(23) && lit.size > 2, `${[...lit]}`);
  await showTime(page, 16_000);
  const [, ours] = (await page.locator("#headline").innerText()).match(/^new-york-5 lost power. With gossipd, traffic had left in 0\.\d+ s, and all listed it as down in (\S+ s); with textbook SWIM, in \S+ s.$/);
  await choose(page, byClick, /^new-york-2:/, "Pause the process");
  await showTime(page, 26_000);
  assert.match(squeezed(await page.locator("#downs").innerText()), new RegExp(`^All other nodes listed new-york-5 as down. That took ${ours} after the crash.* after the pause`));
});

test("clock is slow at a fault and skips quiet time, and the time bar marks the events", async context => {
  const page = await visit(context);
  for (const words of ["slow motion", "skipping quiet time", "slow motion"]) await page.locator("#pace", { hasText: words }).waitFor();
  assert.deepEqual(await page.locator("#marks i").evaluateAll(all => all.map(mark => mark.title)), ["5.5 s: new-york-5 lost power", "35.5 s: new-york-5 got power again"]);
});

test("probes are drawn, but not with reduced motion", async context => {
  const page = await pausedStory(context);
  await showTime(page, 5400);
  assert.ok(await hasDrawing(page));
  await page.emulateMedia({ reducedMotion: "reduce" });
  await showTime(page, 5450);
  assert.ok(!await hasDrawing(page));
});

test("pictures of the liar and of the deaf node show what their titles say", async context => {
  const lying = await pausedStory(context, "A member lies");
  await showTime(lying, 8100);
  assert.match(await lying.locator("#cluster").innerText(), /No healthy node was listed as down.*tokyo-3 lies: “.+!”/s);
  const deaf = await pausedStory(context, "A node is deaf");
  await showTime(deaf, 15_000);
  assert.match(await deaf.locator("#race span").first().innerText(), /^23 of 23 know .*; 0 healthy nodes listed as down/);
  assert.match(await deaf.locator(".node.down").innerText(), /6\s+deaf/);
});

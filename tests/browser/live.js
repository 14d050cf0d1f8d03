// Starts the programs behind the live page, and opens the page.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { programs, root } from "./browser.js";

const SCREENSHOTS = process.env.SCREENSHOTS ?? join(root, "target/screenshots");
export const WIDE = { width: 1366, height: 900 };
export const PHONE = { width: 390, height: 760 };

// A folder, and the programs that run in it until the test ends.
export function workplace(test) {
  const folder = mkdtempSync(join(tmpdir(), "page-"));
  const children = [];
  test.after(async () => {
    await Promise.all(children.filter(child => child.kill()).map(child => once(child, "exit")));
    rmSync(folder, { recursive: true });
  });

  // Returns the program, and the address that it has printed before the word `last`.
  async function serve(program, words, last) {
    const child = spawn(join(programs, program), words, { env: { ...process.env, TMPDIR: folder }, stdio: ["ignore", "pipe", "inherit"] });
    children.push(child);
    let printed = "";
    while (!printed.includes(last)) printed += await once(child.stdout, "data");
    return { pid: child.pid, url: printed.match(/http:\/\/127\S+/)[0] };
  }
  return { folder, serve, ui: async socket => (await serve("gossipctl", ["--socket", socket, "ui", "--listen", "127.0.0.1:0"], "\n")).url };
}

const gossipctl = async (socket, ...words) => (await promisify(execFile)(join(programs, "gossipctl"), ["--socket", socket, ...words])).stdout;

// A cluster of `gossipd dev`, whose first node serves the page.
export async function startCluster(context, nodes) {
  const { folder, serve, ui } = workplace(context);
  const dev = await serve("gossipd", ["dev", "--nodes", `${nodes}`, "--port", "0"], "Ctrl-C");
  const home = join(folder, `gossipd-dev-${dev.pid}`);
  const socketOf = node => join(home, `${node}.sock`);
  const ctl = (node, ...words) => gossipctl(socketOf(node), ...words);
  const headers = { Authorization: `Bearer ${new URL(dev.url).searchParams.get("token")}` };
  const act = async (node, action) => assert.equal((await fetch(new URL(`/dev/${node}/${action}`, dev.url), { method: "POST", headers })).status, 200);

  // Waits until the last entry about an object has this state.
  async function recorded(what, state, recorder = "node1") {
    for (const deadline = Date.now() + 120_000; Date.now() < deadline; await sleep(100)) {
      const lines = (await ctl(recorder, "history", "--format", "ndjson").catch(() => "")).split("\n").filter(Boolean);
      if (lines.map(line => JSON.parse(line)).findLast(entry => entry.what === what && entry.kind !== "setting")?.state === state) return;
    }
    assert.fail(`the history lacks: ${what} ${state}`);
  }

  // Registers a service with a check. The result sets the status that the check gets.
  async function addService(node, name, ...options) {
    let status = 200;
    const server = createServer((_, answer) => answer.writeHead(status).end()).listen(0, "127.0.0.1").unref();
    await once(server, "listening");
    const check = ["--check", `http://127.0.0.1:${server.address().port}/health`, "--check-interval", "200ms", "--check-timeout", "1m"];
    await ctl(node, "endpoint", "add", name, ...check, ...options);
    await recorded(`endpoint ${name}, ${node}`, "enabled");
    return next => {
      status = next;
      return recorded(`endpoint ${name}, ${node}`, next === 200 ? "enabled" : "unhealthy");
    };
  }

  const urlOf = node => ui(socketOf(node));
  return { socketOf, ctl, act, recorded, addService, history: join(home, "node1/history"), devUrl: dev.url, urlOf, url: await urlOf("node1") };
}

// `faults` gets the errors of the page's scripts, and its requests to other hosts.
// In place of the browser, one of its contexts opens a further tab.
export async function open(browser, url, faults, options = {}) {
  const page = await browser.newPage({ viewport: WIDE, locale: "en-GB", timezoneId: "UTC", ...options });
  page.setDefaultTimeout(120_000);
  page.on("pageerror", error => faults.push(error.stack));
  page.on("request", request => new URL(request.url()).host === new URL(url).host || faults.push(request.url()));
  await page.goto(url);
  return page;
}

export async function screenshots(page, name) {
  mkdirSync(SCREENSHOTS, { recursive: true });
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: join(SCREENSHOTS, `${name}-${colorScheme}.png`), fullPage: true });
  }
}

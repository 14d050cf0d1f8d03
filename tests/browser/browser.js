// Chromium from the PATH, and a web server for a folder on loopback.
import { execFileSync } from "node:child_process";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join, resolve } from "node:path";
import { chromium } from "playwright-core";

const TYPES = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".wasm": "application/wasm" };
export const root = resolve(import.meta.dirname, "../..");
const target = resolve(root, process.env.CARGO_TARGET_DIR ?? "target");
// The folders of gossipd, gossipctl and gossip-sim, and of the built playground.
export const programs = process.env.PROGRAMS ?? join(target, "debug");
const playground = process.env.PLAYGROUND ?? join(target, "playground");

export function launch() {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
}

// Moves the paused playground to a time, and waits for its picture.
export async function showTime(page, ms) {
  await page.getByLabel("Simulated time").fill(`${ms}`);
  await page.locator(`#now[data-ms="${ms}"]`).waitFor();
}

// Returns the address of the playground.
export async function servePlayground() {
  const server = createServer(async ({ url }, answer) => {
    const file = join(playground, new URL(url, "http://localhost").pathname.replace(/\/$/, "/index.html"));
    const bytes = await readFile(file).catch(() => null);
    answer.writeHead(bytes ? 200 : 404, { "Content-Type": TYPES[extname(file)] ?? "text/plain" }).end(bytes);
  });
  await new Promise(done => server.listen(0, "127.0.0.1", done).unref());
  return `http://127.0.0.1:${server.address().port}/`;
}

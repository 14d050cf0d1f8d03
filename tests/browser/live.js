// Starts the programs behind the live page, and opens the page.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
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

export const gossipctl = async (socket, ...words) => (await promisify(execFile)(join(programs, "gossipctl"), ["--socket", socket, ...words])).stdout;

// `faults` gets the errors of the page's scripts, and its requests to other hosts.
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

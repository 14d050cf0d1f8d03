// Makes the pictures of the README: docs/live-page.png and docs/playground.png.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { launch, programs, root, servePlayground } from "./browser.js";

const browser = await launch();

async function livePage(page) {
  const work = mkdtempSync(join(tmpdir(), "picture-"));
  const dev = spawn(join(programs, "gossipd"), ["dev"], { env: { ...process.env, TMPDIR: work }, stdio: ["ignore", "pipe", "inherit"] });
  try {
    let printed = "";
    while (!printed.includes("Ctrl-C")) printed += await once(dev.stdout, "data");
    const ctl = (node, ...words) => execFileSync(join(programs, "gossipctl"), ["--socket", join(work, `gossipd-dev-${dev.pid}/${node}.sock`), ...words]);
    for (const node of ["node1", "node2", "node3"]) ctl(node, "endpoint", "add", "web", "--port", "80");
    await page.goto(printed.match(/http:\/\/127\S+/)[0]);
    await page.getByLabel("Kill node2").waitFor();
    ctl("node1", "node", "drain", "--wait", "--reason", "kernel update", "node3");
    await page.getByLabel("Kill node2").click();
    await page.getByText("after the kill").waitFor();
    await page.getByText("1 member is down").waitFor();
    await page.screenshot({ path: join(root, "docs/live-page.png") });
  } finally {
    dev.kill();
    await once(dev, "exit");
    rmSync(work, { recursive: true });
  }
}

async function playground(page) {
  await page.goto(await servePlayground());
  await page.getByRole("button", { name: "A region is cut off" }).click();
  await page.getByRole("heading", { name: "Tokyo is cut off" }).waitFor();
  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByLabel("Simulated time").fill("13000");
  await page.locator("#now", { hasText: /^13\.0 s$/ }).waitFor();
  await page.locator("#foca b").first().waitFor();
  await page.screenshot({ path: join(root, "docs/playground.png") });
}

await livePage(await browser.newPage({ viewport: { width: 1200, height: 720 } }));
await playground(await browser.newPage({ viewport: { width: 1280, height: 760 } }));
await browser.close();

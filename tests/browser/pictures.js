// Makes the pictures of the README: docs/live-page.png and docs/playground.gif. An argument selects one: live-page or playground.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import gifenc from "gifenc";
import { PNG } from "pngjs";
import { launch, programs, root, servePlayground, showTime } from "./browser.js";

const GIF_BYTES_MAX = 1_000_000;
const browser = await launch();

async function livePage(page) {
  const work = mkdtempSync(join(tmpdir(), "picture-"));
  const dev = spawn(join(programs, "gossipd"), ["dev"], { env: { ...process.env, TMPDIR: work }, stdio: ["ignore", "pipe", "inherit"] });
  try {
    let printed = "";
    while (!printed.includes("Ctrl-C")) printed += await once(dev.stdout, "data");
    const ctl = (node, ...words) => execFileSync(join(programs, "gossipctl"), ["--socket", join(work, `gossipd-dev-${dev.pid}/${node}.sock`), ...words]);
    for (const node of ["node1", "node2", "node3"]) ctl(node, "endpoint", "add", "web", "--port", "80");
    ctl("node2", "endpoint", "add", "db", "--port", "5432");
    await page.goto(printed.match(/http:\/\/127\S+/)[0]);
    await page.getByLabel("Kill node2").waitFor();
    // The strips cover five minutes.
    const after = seconds => page.waitForTimeout(seconds * 1000);
    await after(75);
    await page.getByLabel("Kill node3").click();
    await after(25);
    await page.getByLabel("Start node3").click();
    await after(90);
    ctl("node1", "node", "drain", "--wait", "--reason", "kernel update", "node3");
    await after(70);
    await page.getByLabel("Kill node2").click();
    await after(35);
    await page.mouse.move(0, 0);
    await page.screenshot({ path: join(root, "docs/live-page.png") });
  } finally {
    dev.kill();
    await once(dev, "exit");
    rmSync(work, { recursive: true });
  }
}

// Pixels that are as in the frame before are transparent, which keeps the file small.
function gifOf(frames) {
  const samples = new Uint8Array(Buffer.concat(frames.filter((_, n) => n % 8 === 0 || n === frames.length - 1).map(({ data }) => data)));
  const gif = gifenc.GIFEncoder(), colours = gifenc.quantize(samples, 63), transparentIndex = colours.length;
  let before = null;
  for (const { data, width, height, delay } of frames) {
    const pixels = gifenc.applyPalette(new Uint8Array(data), colours), changed = pixels.map((colour, n) => before?.[n] === colour ? transparentIndex : colour);
    gif.writeFrame(changed, width, height, { delay, dispose: 1, transparent: true, transparentIndex, ...!before && { palette: [...colours, [0, 0, 0]] } });
    before = pixels;
  }
  gif.finish();
  return gif.bytes();
}

// The first story: the second of the crash in slow motion, then the wait for textbook SWIM.
async function playground(page) {
  page.setDefaultTimeout(300_000);
  await page.goto(await servePlayground());
  await page.getByRole("heading", { name: "loses power" }).waitFor();
  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByLabel("Simulated time").evaluate(bar => bar.step = 1);
  const [top, end] = await Promise.all(["#headline", "#reason"].map(id => page.locator(id).boundingBox()));
  const clip = { x: top.x - 8, y: top.y - 4, width: top.width + 16, height: end.y - top.y + 4 }, frames = [];
  for (let ms = 5400; ms <= 13_500; ms += ms < 6500 ? 20 : 700) {
    await showTime(page, ms);
    frames.push({ ...PNG.sync.read(await page.screenshot({ clip, animations: "disabled" })), delay: ms < 6500 ? 110 : ms < 13_500 ? 300 : 3500 });
  }
  const bytes = gifOf(frames);
  if (bytes.length > GIF_BYTES_MAX) throw new Error(`the picture has ${bytes.length} bytes: take fewer frames`);
  writeFileSync(join(root, "docs/playground.gif"), bytes);
}

const [, , only] = process.argv;
if (only !== "playground") await livePage(await browser.newPage({ viewport: { width: 1280, height: 800 } }));
if (only !== "live-page") await playground(await browser.newPage({ viewport: { width: 860, height: 800 } }));
await browser.close();

// Draws messages over the map: datagrams on their way, an arrow to each node that has just learned something, and lies.
import { $, setText } from "./dom.js";
import { lieWords } from "./words.js";

const DOTS_MAX = 300;
const ARROW_US = 400_000;
// A datagram within a region needs a fraction of a millisecond. It is shown for this much real time.
const SEEN_US = 450_000;
const NODE_RADIUS = 25;
const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

// The point at a share of the way between the rims of two nodes.
function along(from, to, share) {
  const [dx, dy] = [to.x - from.x, to.y - from.y], rim = Math.min(NODE_RADIUS / Math.hypot(dx, dy), 0.45), part = rim + share * (1 - 2 * rim);
  return [from.x + dx * part, from.y + dy * part];
}

function stroke(pen, width, ...points) {
  pen.lineWidth = width;
  pen.beginPath();
  for (const point of points) pen.lineTo(...point);
  pen.stroke();
}

function arrow(pen, from, to, width) {
  const [x, y] = along(from, to, 1), angle = Math.atan2(from.y - to.y, from.x - to.x), barb = turn => [x + 9 * Math.cos(angle + turn), y + 9 * Math.sin(angle + turn)];
  stroke(pen, width, along(from, to, 0), [x, y]);
  stroke(pen, width, barb(0.4), [x, y], barb(-0.4));
}

function dot(pen, from, to, share, radius) {
  pen.beginPath();
  pen.arc(...along(from, to, share), radius, 0, 2 * Math.PI);
  pen.fill();
  pen.globalAlpha = 0.35;
  stroke(pen, radius, along(from, to, Math.max(0, share - 22 / Math.hypot(to.x - from.x, to.y - from.y))), along(from, to, share));
}

function cross(pen, [x, y]) {
  for (const side of [4, -4]) stroke(pen, 2, [x - 4, y - side], [x + 4, y + side]);
}

function drawDatagrams({ pen, ink, places }, messages, nowUs, rate) {
  const shareOf = message => (nowUs - message.at_us) / Math.max(message.takes_us ?? 0, SEEN_US * Math.min(rate, 0.5));
  const flying = messages.filter(message => message.kind === "datagram" && shareOf(message) < 1), every = Math.ceil(flying.length / DOTS_MAX);
  for (const message of flying.filter(({ from, to }) => (from + to) % every === 0)) {
    const [from, to, share] = [places[message.from], places[message.to], shareOf(message)], isLost = message.takes_us === null || !to.runs;
    ink(isLost && share > 0.6 ? "down" : message.is_news ? "accent" : "border", 1);
    if (isLost && share > 0.6) cross(pen, along(from, to, 0.9));
    else dot(pen, from, to, isLost ? share * 1.5 : share, message.is_news ? 3.5 : 2.5);
  }
}

function drawLie({ pen, ink, places }, lie) {
  const bubble = $("lie");
  bubble.hidden = !lie;
  if (!lie) return;
  const liar = places[lie.from];
  ink("lie", 0.35);
  for (const place of places.filter(one => one !== liar && one.runs)) arrow(pen, liar, place, 1);
  setText(bubble, `${liar.name} lies: “${lieWords(lie.claim, places[lie.to].name)}”`);
}

// `places` has the name and the centre of each host's node, and whether it runs. `rate` is the speed of the clock.
export function drawTraffic(messages, places, nowMs, rate) {
  const canvas = $("traffic"), pen = canvas.getContext("2d"), { clientWidth: width, clientHeight: height } = canvas, nowUs = nowMs * 1000;
  const style = getComputedStyle(canvas), colours = {};
  const ink = (name, alpha) => {
    pen.fillStyle = pen.strokeStyle = colours[name] ??= style.getPropertyValue(`--${name}`);
    pen.globalAlpha = alpha;
  };
  Object.assign(canvas, { width: width * devicePixelRatio, height: height * devicePixelRatio });
  pen.scale(devicePixelRatio, devicePixelRatio);
  const shown = messages.filter(({ from, to }) => from !== to && places[from] && places[to]), sheet = { pen, ink, places };
  drawLie(sheet, shown.findLast(({ kind }) => kind === "lie"));
  // At a high speed, dots would only flicker.
  if (!reducedMotion.matches && rate <= 1) drawDatagrams(sheet, shown, nowUs, rate);
  const learned = shown.filter(({ kind, at_us: atUs }) => kind === "learned" && nowUs - atUs < ARROW_US);
  for (const { from, to, status, at_us: atUs } of new Map(learned.map(message => [message.to, message])).values()) {
    ink(status === "suspect" ? "suspect" : "accent", reducedMotion.matches ? 0.6 : 0.9 * (1 - (nowUs - atUs) / ARROW_US));
    arrow(pen, places[from], places[to], 2);
  }
  // The words in the nodes stay readable.
  ink("accent", 1);
  pen.globalCompositeOperation = "destination-out";
  for (const { x, y } of places.filter(Boolean)) {
    pen.beginPath();
    pen.arc(x, y, NODE_RADIUS - 1, 0, 2 * Math.PI);
    pen.fill();
  }
}

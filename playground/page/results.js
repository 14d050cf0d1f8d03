// The figures of the run. They are those of `gossip-sim run`.
import { $, element, fill, setText } from "./dom.js";
import { downWords, duration } from "./words.js";

const BAR = { width: 900, height: 26 };

function drawShares(canvas, shares, region, spanMs) {
  const pen = canvas.getContext("2d"), colour = name => getComputedStyle(canvas).getPropertyValue(name);
  const [good, bad] = [colour("--ready"), colour("--down")];
  const x = us => Math.round(us / 1000 / spanMs * BAR.width);
  pen.clearRect(0, 0, BAR.width, BAR.height);
  for (const [n, { at_us: at, ppm }] of shares.entries()) {
    if (ppm[region] === null) continue;
    const width = Math.max(1, x(shares[n + 1]?.at_us ?? at) - x(at)), lost = Math.ceil(BAR.height * (1 - ppm[region] / 1e6));
    pen.fillStyle = good;
    pen.fillRect(x(at), lost, width, BAR.height - lost);
    // A short or small loss is drawn larger, so that it can be seen.
    pen.fillStyle = bad;
    if (lost) pen.fillRect(x(at), 0, width + 1, Math.max(lost, 4));
  }
}

function downLines(regions, { reports: rows, more, faults }) {
  const line = report => {
    const [who, known] = downWords(regions, faults, report), { from_us: fromUs, to_us: toUs } = report;
    const times = `The first node did so at ${duration(fromUs)}${toUs === null ? "" : `; it was over at ${duration(toUs)}`}.`;
    return element("li", "", "", element("b", who), element("div", known, "", " ", element("span", times, "dim")));
  };
  return [...rows.map(line), ...more ? [element("li", `and ${more} more`)] : [], ...rows.length ? [] : [element("li", "no node", "dim")]];
}

export function drawResults({ requests, shares, downs, foca, end }, regions, spanMs, withFoca) {
  fill($("requests"), requests.map(([clients]) => clients), all => all.length
    ? all.map(clients => element("div", "", "share", element("b", clients), " ", element("span"), Object.assign(element("canvas"), BAR)))
    : [element("p", "Requests need a file with [[region]].", "dim")]);
  requests.forEach(([, words], region) => {
    const row = $("requests").children[region];
    setText(row.querySelector("span"), words);
    drawShares(row.lastChild, shares, region, spanMs);
  });
  fill($("downs"), [regions, downs.reports, downs.more], () => downLines(regions, downs));
  fill($("foca"), [regions, foca?.reports ?? withFoca, foca?.more], () => foca ? downLines(regions, foca) : withFoca ? [element("li", "Not compared: the simulator cannot give it these events.", "dim")] : []);
  setText($("trace"), end?.trace ?? "known at the end");
  setText($("text"), end?.text ?? "");
  $("printed").hidden = !end;
}

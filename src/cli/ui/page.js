// Starts the page, and draws the view that its address names.
//
// | files | job |
// |---|---|
// | `api`, `stream`, `polls` | ask the daemon |
// | `changes`, `log` | keep what has happened |
// | `model`, `outages`, `timeline`, `folding` | work out states, strips and events |
// | `troubles`, `nodes`, `services`, `networks`, `endpoints`, `events`, `strip`, `actions` | the views and their buttons |
// | `address`, `dom`, `frames`, `parts`, `words` | what all views share |

/** @import { Part } from "./dom.js" */
/** @import { Model } from "./model.js" */
import { href, place } from "./address.js";
import { byId, h, plain, quote, render } from "./dom.js";
import { eventSection, momentSection } from "./events.js";
import { drawWith, redraw, redrawSoon } from "./frames.js";
import { noteChange, noteSnapshot } from "./log.js";
import { readModel } from "./model.js";
import { networkSection, networkView } from "./networks.js";
import { nodeSection, nodeView } from "./nodes.js";
import { filterInput } from "./parts.js";
import { pollSoon, whyOutdated } from "./polls.js";
import { serviceSection, serviceView } from "./services.js";
import { cluster, follow, hostname } from "./stream.js";
import { troubleSection, troublesOf, troublesOfPage, verdictOf } from "./troubles.js";
import { zone } from "./words.js";

const OVERVIEW_ROWS = 10;
const TABS = { overview: "Overview", nodes: "Nodes", services: "Services", networks: "Networks", events: "Events" };

/** @type {Record<string, (model: Model) => Part[]>} */
const VIEWS = {
  overview: model => [h("div.columns", {},
    h("div", {}, nodeSection(model, OVERVIEW_ROWS), serviceSection(model, OVERVIEW_ROWS)),
    eventSection("Events", undefined, OVERVIEW_ROWS))],
  nodes: model => [nodeSection(model)],
  services: model => [serviceSection(model)],
  networks: model => [networkSection(model)],
  events: () => [momentSection(entry => entry.at === place.at), eventSection("Events of the last day")],
  node: nodeView,
  service: serviceView,
  network: networkView,
};

let model = readModel();
let troubles = troublesOf(model);

/** @param {boolean} hasNews */
function draw(hasNews) {
  if (hasNews) {
    model = readModel();
    troubles = troublesOf(model);
  }
  const verdict = verdictOf(troubles);
  const isLost = !cluster.isLive && Boolean(cluster.loss);
  document.body.classList.toggle("lost", isLost);
  document.body.classList.toggle("outdated-services", Boolean(whyOutdated("services")));
  document.title = plain([verdict, place.name, "gossipd"].filter(Boolean).join(" · "));

  render(byId("observer"), cluster.node && ["on ", quote(hostname(cluster.node))]);
  render(byId("tabs"), Object.entries(TABS).map(([view, title]) => {
    const isCurrent = view === place.view || view === `${place.view}s`;
    const alarm = view === "overview" && verdict && h("span.alarm", { title: verdict }, `${troubles.filter(({ severity }) => severity !== "note").length}`);
    return h("a", { href: href({ view }), "aria-current": isCurrent && "page" }, title, alarm);
  }));
  // Each view says that it shows the past.
  const ofPage = troublesOfPage();
  const shown = place.view === "overview" ? troubleSection(troubles) : ofPage.length > 0 && troubleSection(ofPage);
  // Before the first snapshot, an empty list would be a false claim. `gossipd dev` still has buttons to start its nodes.
  const views = cluster.node ? VIEWS[place.view](model) : isLost && model.nodes.length > 0 && nodeSection(model);
  render(byId("view"), shown, views);
}

let shownPlace = place;
addEventListener("hashchange", () => {
  if (place.view !== shownPlace.view || place.name !== shownPlace.name) {
    // A filter that has found an object would hide most of its view.
    if (place.name) filterInput.value = "";
    scrollTo(0, 0);
  }
  // The model counts the outages in the time of the strips.
  if (place.span !== shownPlace.span) redrawSoon();
  shownPlace = place;
  redraw();
});
filterInput.oninput = redraw;
byId("zone").textContent = `Times are in the time zone of this browser: ${zone}.`;
drawWith(draw);

let wasLive = false;
follow({
  changed() {
    if (cluster.isLive !== wasLive) pollSoon();
    wasLive = cluster.isLive;
    redrawSoon();
  },
  happened(change) {
    if (noteChange(change)) pollSoon();
  },
  restarted(missedSince) {
    noteSnapshot(missedSince);
    pollSoon(missedSince > 0);
  },
});

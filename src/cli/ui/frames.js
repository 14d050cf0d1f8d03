// Decides when the page is drawn.

// After a drawing, news waits so many times as long as the drawing took. So a busy cluster leaves the browser time for its user.
const PAUSE_FACTOR = 5;
const PAUSE_MS_MIN = 100;

/** @type {(hasNews: boolean) => void} */
let draw = () => {};
let hasNews = true;
let frame = 0;
let timer = 0;
let pauseEnds = 0;

/** @param {(hasNews: boolean) => void} drawing Without news, only the user has changed something. */
export function drawWith(drawing) {
  draw = drawing;
}

/** Draws with the next frame: the user has done something. */
export function redraw() {
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    const begun = performance.now();
    draw(hasNews);
    hasNews = false;
    const { duration } = performance.measure("draw", { start: begun });
    performance.clearMeasures("draw");
    pauseEnds = performance.now() + Math.max(PAUSE_MS_MIN, duration * PAUSE_FACTOR);
  });
}

/** Draws soon: there is news. */
export function redrawSoon() {
  hasNews = true;
  timer ||= window.setTimeout(() => {
    timer = 0;
    redraw();
  }, pauseEnds - performance.now());
}

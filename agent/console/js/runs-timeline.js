// Runs of many jobs over time: a line for each job, and a bar for each run from its start to its end.
import { draw, roving, svg } from "./dom.js";
import { SECOND, now, shortened } from "./format.js";
import { fullName, hintOf, jobPath, looks, runPath, shownState } from "./states.js";
import { timeAxis } from "./timeline.js";

/** @typedef {import("./session.js").Schemas["RunView"]} Run */
/** @typedef {{run: Run, start: number, end: number}} Bar */

const LINE = 22;
const TOP = 24;
const TRACKS = 6; // of one job, for runs at the same time; further ones overlap
const THIN = 4; // pixels of the shortest bar

/** A run that has not started has a bar for its wait. @param {Run} run @returns {Bar} */
const barOf = (run) => ({
  run,
  start: Date.parse(run.started_at ?? run.finished_at ?? run.created_at),
  end: run.finished_at ? Date.parse(run.finished_at) : now(),
});

/** Put bars on tracks, so that those at the same time are below each other. @param {Bar[]} bars by their starts */
function onTracks(bars) {
  /** @type {number[]} */
  const ends = [];
  const placed = bars.map((bar) => {
    const free = ends.findIndex((end) => end <= bar.start);
    const track = free >= 0 ? free : ends.length < TRACKS ? ends.length : ends.indexOf(Math.min(...ends));
    ends[track] = Math.max(bar.end, ends[track] ?? 0);
    return { ...bar, track };
  });
  return { placed, tracks: ends.length };
}

/** @param {Element} place @param {Run[]} runs */
export function drawRuns(place, runs) {
  const width = place.clientWidth;
  if (!width || !runs.length) return;
  const bars = runs.map(barOf).sort((one, other) => one.start - other.start);
  const from = bars[0].start;
  const until = Math.max(from + SECOND, ...bars.map((bar) => bar.end));
  const small = width < 520;
  const left = small ? 110 : 240;
  const x = (/** @type {number} */ moment) => left + ((moment - from) / (until - from)) * (width - left - 24);
  /** @param {Bar & {track: number}} bar */
  function link({ run, start, end, track }) {
    const [state, seconds] = [shownState(run), run.started_at ? (end - start) / SECOND : null];
    const hint = `${fullName(run)}, ${hintOf({ ...run, state, seconds })}`;
    const shape = { class: `fill-${looks(state)}`, x: x(start), y: track * LINE + 4, rx: 2 };
    const wide = Math.max(THIN, x(end) - x(start) - 1);
    return svg(
      "a",
      { key: run.id, class: "run", href: runPath(run.id), "data-hint": hint, "aria-label": hint },
      svg("rect", { ...shape, width: wide, height: LINE - 8 }),
      run.state === "failed" && svg("rect", { ...shape, x: shape.x + wide - 3, y: shape.y - 3, width: 3, height: 20 }),
    );
  }
  let height = TOP;
  const lines = [...Map.groupBy(bars, ({ run }) => `${run.project}/${run.job}`)].map(([key, own]) => {
    const [{ run }, { placed, tracks }, top] = [own[0], onTracks(own), height];
    height += tracks * LINE + 6;
    return svg(
      "g",
      { key, class: "job", transform: `translate(0 ${top + 3})` },
      svg("path", { class: "rule", d: `M0 -3H${width}` }),
      svg(
        "a",
        { href: jobPath({ project: run.project, name: run.job }), tabindex: -1, "data-hint": fullName(run) },
        svg("text", { class: "on", x: 0, y: 15.5 }, shortened(fullName(run), small ? 13 : 30)),
      ),
      placed.map(link),
    );
  });
  const props = { viewBox: `0 0 ${width} ${height}`, height, role: "group", "aria-label": "Runs over time" };
  draw(place, svg("svg", props, timeAxis(from, until, x, small, [TOP - 4, height], 14), lines));
  roving(place, ".run", (here, way, all) => {
    if (way === "left" || way === "right") return all[all.indexOf(here) + (way === "left" ? -1 : 1)];
    const line = here.parentElement;
    return (way === "up" ? line?.previousElementSibling : line?.nextElementSibling)?.querySelector(".run");
  });
}

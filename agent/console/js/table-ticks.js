// The newest ticks of a table's writer: their rows and durations as bars, and as a list with the causes of failures.
import { CELLS } from "./days.js";
import { el, svg, thead } from "./dom.js";
import { count, span, tickText, tickTime, time } from "./format.js";
import { withOutput } from "./problems.js";
import { runPath } from "./states.js";
import { rowCount } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["TableTickView"]} Tick */
/**
 * `adds`: it wrote only the new rows of a model, or all in a refresh, so that no number of rows is unusual.
 * @typedef {Pick<Tick, "scheduled_at" | "data" | "state" | "cell" | "rows" | "seconds"> &
 * {doubt?: string, told?: string, adds?: boolean}} Point
 */
/** @typedef {"rows" | "seconds"} Measure */

const TICKS = 20;
const FACTOR = 3; // a value that is so many times the usual one stands out; the agent judges few rows
const KNOWN_MIN = 4; // ticks with a value before there is a usual one
const SECONDS_MIN = 10; // a shorter run does not stand out
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** The median of the ticks with data; 0 = there are too few. @param {Point[]} ticks @param {Measure} measure */
function usual(ticks, measure) {
  const values = ticks.flatMap((one) => (one.state === "success" ? (one[measure] ?? []) : [])).sort((a, b) => a - b);
  return values.length < KNOWN_MIN ? 0 : values[Math.floor(values.length / 2)];
}
/** What is unusual about a value; "" = nothing. @param {Point} tick @param {Measure} measure @param {number} median */
function oddity(tick, measure, median) {
  if (measure === "rows" && tick.doubt) return `low row count: ${tick.doubt}`;
  const value = tick[measure];
  if (value === null || !median || tick.state !== "success") return "";
  const times = `${Math.round(value / median).toLocaleString("en-GB")} times`;
  if (measure === "seconds") return value >= Math.max(SECONDS_MIN, median * FACTOR) ? `${times} as long as usual` : "";
  if (tick.adds) return "";
  return value >= median * FACTOR ? `${times} the usual row count` : "";
}
/** @param {Point} tick */
function hint(tick) {
  const facts = [tick.rows !== null && count(tick.rows, "row"), tick.seconds !== null && span(tick.seconds)];
  return `${tickText(tick)}\n${[tick.told ?? CELLS[tick.cell][1], ...facts].filter(Boolean).join(" · ")}`;
}

/** One measure as bars. @param {Point[]} ticks oldest first @param {Measure} measure @param {string} title */
function bars(ticks, measure, title) {
  if (ticks.every((one) => one[measure] === null)) return null;
  const [median, most] = [usual(ticks, measure), Math.max(...ticks.map((one) => one[measure] ?? 0))];
  const text = measure === "rows" ? COMPACT.format : span;
  /** @param {Point} tick */
  const bar = (tick) => {
    const [value, odd] = [tick[measure], oddity(tick, measure, median)];
    const height = value ? Math.max(3, (100 * value) / most) : 0;
    const kind = odd ? "odd" : tick.cell === "missing" ? "fill-failed" : "fill-skipped";
    return el(
      "td",
      { key: tick.scheduled_at, "data-hint": hint(tick) },
      value !== null && el("span", { class: "sr" }, `${text(value)} ${odd}`),
      svg(
        "svg",
        { "aria-hidden": "true" },
        svg("rect", { class: kind, x: "15%", width: "70%", y: `${100 - height}%`, height: `${height}%` }),
        value === 0 && measure === "rows" && svg("text", { class: odd && "odd", x: "50%", y: "94%" }, "0"),
      ),
    );
  };
  const scale = [median > 0 && `usually ${text(median)}`, `max ${text(most)}`].filter(Boolean);
  const head = el(
    "th",
    { scope: "row" },
    el("b", {}, title),
    scale.map((line) => el("div", {}, line)),
  );
  return el("tr", { class: "measure", key: measure }, head, ticks.map(bar), filler(ticks));
}
/** Keep the columns as narrow as those of a job with all its ticks. @param {Point[]} ticks */
const filler = (ticks) => Array.from({ length: TICKS - ticks.length }, () => el("td", { class: "unused" }));

/** @param {Point[]} newest those of one job, the newest first */
export function tickChart(newest, label = "Rows and durations by run") {
  const ticks = newest.toReversed();
  /** @param {Point} tick */
  const state = (tick) =>
    el(
      "td",
      { key: tick.scheduled_at, class: `cell ${tick.cell}`, "aria-label": hint(tick), "data-hint": hint(tick) },
      CELLS[tick.cell][0],
    );
  const ends = [...new Set([ticks[0], newest[0]])].map((one) => tickTime(one.scheduled_at, one.data));
  return el(
    "table",
    { class: "tick-chart", "aria-label": label },
    el(
      "tbody",
      {},
      bars(ticks, "rows", "Written"),
      bars(ticks, "seconds", "Duration"),
      el("tr", { key: "state" }, el("th", { scope: "row" }, el("b", {}, "State")), ticks.map(state), filler(ticks)),
      el("tr", { class: "axis" }, el("td"), el("td", { colspan: ticks.length }, el("div", {}, ends))),
    ),
  );
}

/**
 * @param {import("./session.js").Schemas["ModelBuildView"][]} builds of a dbt model, the newest first
 * @param {boolean} adds as in a Point
 */
export function buildChart(builds, adds) {
  const points = builds.map(({ finished_at, result, rows, seconds }) => {
    const [state, cell] = result === "built" ? ["success", "complete"] : ["", result === "failed" ? "missing" : "gap"];
    return { scheduled_at: finished_at, data: null, state, cell, rows, seconds, told: result, adds };
  });
  return tickChart(points, "Rows and durations by build");
}

/** @param {Tick[]} ticks those of one job, the newest first @param {boolean} adds as in a Point */
export function tickList(ticks, adds) {
  const [rows, seconds] = [usual(ticks, "rows"), usual(ticks, "seconds")];
  /** @param {Tick} tick */
  const line = (tick) => {
    const odd = [!adds && oddity(tick, "rows", rows), oddity(tick, "seconds", seconds)].filter(Boolean).join(", ");
    const [sign, word] = CELLS[tick.cell];
    const name = tickTime(tick.scheduled_at, tick.data);
    return el(
      "tr",
      { key: tick.scheduled_at },
      el("td", { class: "sign" }, el("i", { class: `cell ${tick.cell}`, role: "img", "aria-label": word }, sign)),
      el("td", { class: "nowrap" }, tick.run ? el("a", { href: runPath(tick.run) }, name) : name),
      el("td", { class: "spare soft nowrap" }, time(tick.scheduled_at)),
      el("td", { class: "right nowrap" }, rowCount(tick.rows)),
      el("td", { class: "spare right soft nowrap" }, tick.seconds !== null && span(tick.seconds)),
      el(
        "td",
        { class: "remark soft" },
        odd && el("b", { class: "is-late" }, odd),
        odd && tick.why && "; ",
        withOutput(tick),
      ),
    );
  };
  const heads = [
    ["sign"],
    ["", "Data date"],
    ["spare", "Scheduled for"],
    ["right", "Written"],
    ["spare right", "Duration"],
    ["remark", "Details"],
  ];
  return el(
    "table",
    { class: "plain-table tick-list", "aria-label": "Scheduled runs" },
    thead(
      heads.map(([kind, text]) =>
        el("th", { scope: "col", class: kind }, text ?? el("span", { class: "sr" }, "State")),
      ),
    ),
    el("tbody", {}, ticks.map(line)),
  );
}

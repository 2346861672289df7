// The timeline of a run: what it waited for, then its instances with each attempt as a bar.
import { draw, roving, svg } from "./dom.js";
import { DAY, MINUTE, SECOND, clock, count, date, dateAndClock, now, seconds, shortened, span } from "./format.js";
import { briefValues, isApproval, isConditionalSkip, label, valueOf, worked } from "./items.js";
import { asks, attemptState, icon, instanceState, looks, word } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */

const LINE = 28;
const STEPS = [0.1, 0.2, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 43200, 86400].map(
  (one) => one * SECOND,
);

/**
 * @param {Element} place
 * @param {object} data
 * @param {Schemas["RunView"]} data.run
 * @param {Schemas["InstanceView"][]} data.instances those of the run that get a line
 * @param {Schemas["GateExplanationView"][]} data.gates
 * @param {Record<string, string>} data.reasons why an instance has not begun
 * @param {number | null} data.expected when the run will probably end
 * @param {string} data.chosen `instance/attempt` whose log is shown
 * @param {(instance: string, attempt: number) => void} data.choose
 */
export function drawTimeline(place, { run, instances, gates, reasons, expected, chosen, choose }) {
  const width = place.clientWidth;
  if (!width) return;
  const ended = run.finished_at !== null;
  const moments = run.instances.flatMap((one) =>
    one.attempts
      .flatMap((attempt) => [attempt.started_at, attempt.finished_at])
      .filter((moment) => moment !== null)
      .map((moment) => Date.parse(/** @type {string} */ (moment))),
  );
  const waits = !moments.length || (!ended && gates.some((gate) => gate.state === "waiting"));
  const from = waits ? Date.parse(run.created_at) : Math.min(...moments);
  const until = Math.max(...moments, ended ? 0 : now(), ended ? 0 : (expected ?? 0), from + SECOND / 2);
  const small = width < 520;
  const briefs = briefValues(run.instances);
  /** @param {Schemas["InstanceView"]} instance */
  const nameOf = (instance) => (instance.item_of ? (briefs.get(instance.name) ?? valueOf(instance)) : instance.name);
  const long = width > 900 && run.instances.some((one) => nameOf(one).length > 20);
  const left = small ? 110 : long ? 290 : 190;
  const right = small ? 6 : 84;
  /** @param {number} moment */
  const x = (moment) =>
    left + ((Math.min(until, Math.max(from, moment)) - from) / (until - from)) * (width - left - right);
  const rows = [
    ...(waits ? gates.map((gate) => ({ gate, one: null })) : []),
    ...instances.map((one) => ({ gate: null, one })),
  ];
  const height = rows.length * LINE + 28;
  /** @type {import("./dom.js").Child[]} */
  const parts = timeAxis(from, until, x, small, [0, height - 22], height - 6);
  if (!ended) parts.push(svg("path", { class: "now", d: `M${x(now())} 0V${height - 22}` }));
  rows.forEach(({ gate, one }, index) => {
    const name = gate ? gateName(gate.what) : nameOf(one);
    const indent = one?.item_of ? 12 : 0;
    const state = gate
      ? ({ open: "success", failed: "failed", skipped: "skipped" }[gate.state] ?? "waiting")
      : instanceState(one);
    const hasRun = one !== null && one.attempts.length > 0 && !isConditionalSkip(one);
    const latest = hasRun && !isApproval(one) ? one.attempts.at(-1) : null;
    const current = one !== null && chosen.startsWith(`${one.name}/`);
    const most = small ? 10 - indent / 12 : long ? 32 : 20;
    const brief = shortened(name, most, one?.item_of ? Math.floor(most / 2) : undefined);
    const marks = gate
      ? gateMark(gate, x)
      : hasRun
        ? [waitMarks(one, x), latest && attemptMarks(one, x, current ? chosen : "", choose)]
        : [];
    const open = () => {
      if (one && latest) choose(one.name, latest.number);
    };
    let beside = "";
    if (!small && one?.items) beside = count(one.items, "item");
    else if (!small && one && latest) beside = span(worked(one) / SECOND);
    const why = one && !hasRun ? (reasons[one.name] ?? word(one.state).toLowerCase()) : "";
    parts.push(
      svg(
        "g",
        {
          key: one ? one.name : `gate ${name}`,
          class: "line",
          role: latest ? "button" : "group",
          "aria-current": current ? "true" : null,
          "data-hint": one?.item_of ? label(one) : name.length > most ? name : null,
          transform: `translate(0 ${index * LINE})`,
          on: {
            click: open,
            keydown: (event) => {
              if (event.key === "Enter" || event.key === " ") {
                event.preventDefault();
                open();
              }
            },
          },
        },
        svg("rect", { class: "band", x: 0.5, y: 1, width: width - 1, height: LINE - 2, rx: 4 }),
        icon(state, {
          x: 6 + indent,
          y: 6,
          width: 16,
          height: 16,
          "aria-hidden": null,
          role: "img",
          "aria-label": word(state),
        }),
        svg("text", { class: current ? "strong" : "on", x: 30 + indent, y: 18.5 }, brief),
        marks,
        beside && svg("text", { class: "on", x: width - 6, y: 18.5, "text-anchor": "end" }, beside),
        why &&
          !small &&
          svg(
            "text",
            { class: "beside", x: width - 6, y: 18.5, "text-anchor": "end", "data-hint": why.length > 60 ? why : null },
            why.length > 60 ? `${why.slice(0, 59)}…` : why,
          ),
      ),
    );
  });
  draw(
    place,
    svg(
      "svg",
      { viewBox: `0 0 ${width} ${height}`, height, role: "group", "aria-label": "Instances and their attempts" },
      parts,
    ),
  );
  roving(
    place,
    ".line",
    (here, way, all) => ({ up: all[all.indexOf(here) - 1], down: all[all.indexOf(here) + 1] })[way],
  );
}

/**
 * Return vertical lines at round times, with their labels.
 * @param {number} from @param {number} until @param {(moment: number) => number} x @param {boolean} small
 * @param {[number, number]} lines their top and bottom @param {number} y of the labels
 */
export function timeAxis(from, until, x, small, [top, bottom], y) {
  const least = (until - from) / (small ? 3 : 6);
  const step = STEPS.find((one) => one >= least) ?? Math.ceil(least / DAY) * DAY;
  const offset = new Date(from).getTimezoneOffset() * MINUTE;
  const first = step < SECOND ? from : Math.ceil((from - offset) / step) * step + offset;
  /** @param {number} moment */
  function text(moment) {
    if (step < SECOND) return `${((moment - from) / SECOND).toFixed(1)} s`;
    if (step < MINUTE) return seconds(moment);
    if (step >= DAY) return date(moment + DAY / 2); // also right after the clocks have changed
    return until - from > DAY && !small ? dateAndClock(moment) : clock(moment);
  }
  const parts = [];
  for (let moment = first; x(moment) <= x(until) - (small ? 20 : 8); moment += step)
    parts.push(
      svg("path", { class: "rule", d: `M${Math.round(x(moment))} ${top}V${bottom}` }),
      svg("text", { x: x(moment), y, "text-anchor": "middle" }, text(moment)),
    );
  return parts;
}

/** "shop/sales.orders: 24 ticks" → "sales.orders". @param {string} what */
const gateName = (what) =>
  what
    .replace(/^its (start time), .*/, "$1")
    .replace(/^run \S+ of /, "")
    .replace(/: .*$/, "")
    .replace(/^[^/]+\//, "");

/** @param {Schemas["GateExplanationView"]} gate @param {(moment: number) => number} x */
function gateMark(gate, x) {
  const open = gate.state !== "waiting";
  const start = x(Date.parse(gate.since));
  return svg("rect", {
    class: open ? "fill-success" : "fill-waiting",
    x: start + 0.5,
    y: 9.5,
    width: open ? 3 : Math.max(3, x(now()) - start - 1),
    height: 9,
    rx: 2,
    "data-hint": gate.why,
  });
}

/** A bar for each wait for approval. @param {Schemas["InstanceView"]} one @param {(moment: number) => number} x */
function waitMarks(one, x) {
  return one.attempts.map((attempt, place) => {
    if (attemptState(attempt) !== "asked" || !attempt.finished_at) return null;
    const next = one.attempts[place + 1];
    const isOpen = !next && asks(one);
    const start = Date.parse(attempt.finished_at);
    const end = isOpen ? now() : Date.parse(next?.started_at ?? next?.finished_at ?? one.since);
    const hint = `${isOpen ? word("approval") : "Waited for approval"} · ${span(Math.max(0, end - start) / SECOND)}`;
    const width = Math.max(3, x(end) - x(start));
    return svg("rect", { class: "fill-approval", x: x(start), y: 9.5, width, height: 9, rx: 2, "data-hint": hint });
  });
}

/**
 * @param {Schemas["InstanceView"]} one
 * @param {(moment: number) => number} x
 * @param {string} chosen
 * @param {(instance: string, attempt: number) => void} choose
 */
function attemptMarks(one, x, chosen, choose) {
  return one.attempts.map((attempt, place) => {
    if (!attempt.started_at) return null;
    const start = Date.parse(attempt.started_at);
    const end = attempt.finished_at ? Date.parse(attempt.finished_at) : now();
    const before = one.attempts[place - 1]?.finished_at;
    const wide = Math.max(3, x(end) - x(start));
    const state = looks(attemptState(attempt));
    const failed = state === "failed";
    return [
      before && svg("path", { class: "thread", d: `M${x(Date.parse(before))} 14H${x(start)}` }),
      svg(
        "g",
        {
          "data-hint":
            `${label(one)}, attempt ${attempt.number} on ${attempt.agent}\n${word(attemptState(attempt))}` +
            `${attempt.lends_slot ? ", waiting (slot released)" : ""} · ` +
            `${span((end - start) / SECOND)}${attempt.message ? `\n${attempt.message_text}` : ""}`,
          on: {
            click: (event) => {
              event.stopPropagation();
              choose(one.name, attempt.number);
            },
          },
        },
        svg("rect", { class: `fill-${state}`, x: x(start), y: 7, width: wide, height: 14, rx: 2 }),
        failed &&
          svg("rect", {
            class: "fill-failed",
            x: x(start) + wide - Math.min(3, wide),
            y: 4,
            width: Math.min(3, wide),
            height: 20,
          }),
        one.attempts.length > 1 &&
          wide > 76 &&
          svg(
            "text",
            {
              class: `in on-${state}${chosen === `${one.name}/${attempt.number}` ? " strong" : ""}`,
              x: x(start) + 6,
              y: 18,
            },
            `attempt ${attempt.number}`,
          ),
      ),
    ];
  });
}

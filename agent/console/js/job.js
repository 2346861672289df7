// A job: whether it fails and since when, its runs by instance, its next ticks, what it depends on, and its code.
import { openMany } from "./actions.js";
import { Problem, get, getGrouped, getNewer, isPlain, part, post, postOnce, query } from "./api.js";
import { callbackLines } from "./callbacks.js";
import { codeView } from "./code.js";
import { deployment } from "./deployment.js";
import { ask, check, reasonField, say } from "./dialogs.js";
import { crown, draw, el, formField, linkButton, own, roving, sheet, svg, titledSection } from "./dom.js";
import {
  DAY,
  HOUR,
  ZONE,
  bytes,
  clipped,
  clock,
  clockIn,
  count,
  dataText,
  date,
  dateAndClock,
  day,
  now,
  period,
  rough,
  shortened,
  span,
  tickText,
  tickTime,
  time,
  withCode,
  withCommands,
} from "./format.js";
import { jobState } from "./job-state.js";
import { heldChanges, keptFiles, readFiles } from "./kept-files.js";
import { health } from "./keys.js";
import { outdatedLines } from "./outdated.js";
import { inputText, local, paramText } from "./params.js";
import { eventLines, problemLines, readProblems, staleLines } from "./problems.js";
import { backfill } from "./repair.js";
import { guardedButton, lacks, may } from "./rights.js";
import { runNow } from "./run-now.js";
import { describeSchedule, hasSwitch, requestedNext, switchedOff, unscheduled } from "./schedule.js";
import { parameters, session } from "./session.js";
import {
  OPEN,
  badge,
  hintOf,
  icon,
  isForeign,
  jobName,
  jobPath,
  looks,
  named,
  originOf,
  otherTeam,
  projectMark,
  runPath,
  shownState,
  word,
} from "./states.js";
import { failingLines, fileSearch, readWatchers, watcherSection } from "./watchers.js";
import { MANY } from "./steps.js";
import { undeliveredLines } from "./undelivered.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {Schemas["JobStateView"]} Job */
/** @typedef {Schemas["GridRunView"]} Column */

const COLUMN = 24;
const RANGES = 8; // of ticks, at first
const RECENT = 10; // listed runs of a job without a schedule
const WINDOWS = 100; // in the plan of a replay
const FAILED = new Set(["failed", "upstream_failed"]);
/** @type {Record<string, string>} */
const KINDS = { pre: "pre", post: "post", fail: "on failure", setup: "setup", teardown: "teardown", sensor: "sensor" };

/** @param {string} project @param {string} name @returns {import("./session.js").Screen} */
export default function job(project, name) {
  const path = `/projects/${part(project)}/jobs/${part(name)}`;
  /** @type {Job} */
  let row;
  /** @type {Schemas["JobDetailView"]} */
  let detail;
  /** @type {Schemas["GridAnswer"]} */
  let grid;
  /** @type {Schemas["TicksAnswer"]} */
  let ticks;
  /** @type {Schemas["GraphAnswer"]} */
  let graph;
  /** Null without a schedule, and below the feature level of records. @type {Schemas["RecordAnswer"] | null} */
  let record = null;
  /** @type {import("./problems.js").Problems | null} */
  let problems = null;
  /** @type {Schemas["StateValueAnswer"] | null} */
  let state = null;
  /** Null if the job has a schedule, because its history is listed instead. @type {Schemas["RunsAnswer"] | null} */
  let recent = null;
  /** @type {Awaited<ReturnType<typeof readFiles>>} */
  let files;
  let ranges = RANGES;
  let started = false;
  /** @type {Schemas["WatcherView"] | undefined} */
  let watcher;
  let allSteps = false;
  const place = own(el("div", { class: "grid" }));
  const code = codeView(() => path);

  return {
    title: () => name,
    async read() {
      const around = parameters().get("around");
      const limit = Math.min(
        48,
        Math.max(12, Math.floor((Math.min(innerWidth, 1840) - (innerWidth > 1100 ? 520 : 160)) / COLUMN)),
      );
      const [found, ...rest] = await Promise.all([
        get("/jobs", { project, job: name, limit: 1 }),
        get(path),
        get(`${path}/grid`, { limit, around, items: "false", replays: "true" }),
        get(`${path}/ticks`, { next: 6, limit: 20 }),
        get(`/projects/${part(project)}/graph`, { job: name, depth: 1 }),
      ]);
      if (detail?.job.updated_at !== rest[0].job.updated_at) code.reset();
      [detail, grid, ticks, graph] = rest;
      row = found.jobs[0];
      session.agent = found.meta.agent;
      if (!row) throw new Problem(404, { detail: `Job ${name} does not exist in project ${project}.` });
      if (!row.family && graph.nodes.some((node) => node.family))
        graph = await getGrouped(`/projects/${part(project)}/graph`, { job: name, depth: 1 });
      watcher = (await readWatchers([row])).get(`${project}/${name}`);
      [record, recent, problems, state, files] = await Promise.all([
        row.schedule && getNewer(`${path}/record`, { limit: ranges, until: parameters().get("until") }),
        row.schedule ? null : get("/runs", { project, job: name, limit: RECENT }),
        readProblems({ project, job: name }),
        detail.spec.state ? get(`${path}/state`) : null,
        readFiles(row, Boolean(/** @type {string[] | undefined} */ (detail.spec.keep)?.length)),
        code.read(),
      ]);
    },
    view() {
      const readers = graph.edges.filter((edge) => edge.on === `${project}/${name}`);
      const lines = problems
        ? [...problemLines(problems), ...eventLines(problems), ...callbackLines(problems), ...staleLines(problems)]
        : [];
      if (problems) lines.push(...outdatedLines(problems), ...undeliveredLines(problems));
      if (problems) lines.unshift(...failingLines(problems));
      const watchesFiles = Boolean(/** @type {any} */ (detail.spec.trigger)?.files);
      const hidden = grid.instances.length - gridLines(grid).size;
      const toggleSteps = () => {
        allSteps = !allSteps;
        session.redraw();
      };
      const more = () => {
        ranges = Math.min(1000, 4 * ranges);
        session.refresh();
      };
      return sheet(
        crown(
          [
            el("a", { href: "/ui/jobs" }, "Jobs"),
            [projectMark(row), el("a", { href: `/ui/jobs?namespace=${part(row.namespace)}` }, row.namespace)],
            ...(row.family ? [el("a", { href: jobPath({ project, name: row.family }) }, row.family)] : []),
          ],
          [el("h1", {}, jobName(row)), badge(row.state)],
          [row.description && el("p", { class: "soft" }, row.description), facts(row, detail)],
          el(
            "div",
            { class: "row" },
            operatorButton(row, "Run now", () => runNow(detail, row, record?.ranges[0]?.data?.to), "first"),
            row.schedule &&
              !state &&
              !ticks.next_params?.length && // a schedule whose entries have params cannot be backfilled
              operatorButton(row, "Backfill", () =>
                backfill(`Backfill ${name}`, { jobs: [`${project}/${name}`] }, lastWeek(record), () => replay(row)),
              ),
            hasSwitch(row) &&
              operatorButton(row, switchedOff(row) ? "Enable" : "Disable", () => toggle(row, readers.length)),
          ),
        ),
        problems && manualSuccess(row, problems),
        lines.length > 0 && el("ul", { class: "attention", "aria-label": "Problems" }, lines),
        trouble(
          row,
          grid,
          Boolean(problems?.problems.length || problems?.failed_event_count || problems?.failing_job_count),
        ),
        resultWarnings(grid),
        files.held && heldChanges(row, files.held),
        el(
          "div",
          { class: "split" },
          el(
            "div",
            { class: "stack" },
            record && pastTicks(row, record, ranges < 1000 && more),
            recent && recent.runs.length > 0 && recentRuns(recent.runs, watchesFiles && fileSearch(row)),
            titledSection(
              {
                title: "Runs",
                titleId: "runs-title",
                remark: grid.runs.length ? "Run durations and instance states" : "",
                extras: [
                  el("a", { class: "small quiet", href: `/ui/runs${query({ project, job: name })}` }, "View as list"),
                  parameters().has("around") && el("a", { class: "small", href: jobPath(row) }, "Show latest"),
                ],
              },
              grid.runs.length ? place : el("p", { class: "quiet" }, "No runs yet"),
              hidden > 0 &&
                el(
                  "p",
                  { class: "more" },
                  linkButton(allSteps ? "Show fewer steps" : `Show ${count(hidden, "more step")}`, toggleSteps),
                ),
            ),
            failures(grid),
            source(code, detail),
          ),
          el(
            "div",
            { class: "stack" },
            watcher && watcherSection(row, watcher),
            (row.schedule || !row.trigger || row.later_run_count > 0) && upcoming(row, ticks, !record),
            state && jobState(state),
            files.kept && keptFiles(row, files.kept),
            around(graph, project, name),
          ),
        ),
      );
    },
    drawn() {
      drawGrid(place, grid, allSteps ? null : gridLines(grid), Boolean(detail.spec.steps));
      code.drawn();
      if (!started) place.scrollLeft = 1e6;
      started = true;
      if (location.hash === "#run" && may("operator", row)) {
        history.replaceState(history.state, "", location.pathname + location.search);
        runNow(detail, row, record?.ranges[0]?.data?.to);
      }
    },
    concerns: (change) =>
      !change.all_runs ||
      change.what.includes("jobs") ||
      change.runs.some((one) => one.job === name || one.job === watcher?.watcher) ||
      Boolean(problems && change.what.includes("runs")),
  };
}

/** The code and the definition. @param {ReturnType<typeof codeView>} code @param {Schemas["JobDetailView"]} detail */
export const source = (code, detail) => [
  titledSection({ title: "Code", titleId: "code-title" }, code.view()),
  el(
    "details",
    { key: "spec" },
    el(
      "summary",
      {},
      "Definition ",
      el("span", { class: "quiet" }, deployment(detail.deployment) ?? ["applied ", time(detail.job.updated_at)]),
    ),
    el("pre", { tabindex: 0 }, detail.yaml),
  ),
];

/** @param {Job} row @param {Schemas["JobDetailView"]} [detail] */
export function facts(row, detail) {
  const { schedule } = row;
  return el(
    "div",
    { class: "facts" },
    el(
      "span",
      { "data-hint": schedule ? `${schedule.interval}\n${schedule.location ?? "UTC"}` : null },
      schedule ? describeSchedule(schedule) : unscheduled(row),
      schedule?.location && schedule.location !== ZONE ? `, ${schedule.location.replaceAll("_", " ")}` : "",
    ),
    nextRun(row),
    row.median_seconds !== null && el("span", {}, "Usual duration ", el("b", {}, span(row.median_seconds))),
    detail?.peak_memory_bytes &&
      el(
        "span",
        {},
        "Recent peak memory ",
        el("b", {}, bytes(detail.peak_memory_bytes)),
        detail.memory_request && `, request ${detail.memory_request}`,
      ),
    row.owner && el("span", {}, row.owner),
    Object.entries(row.labels).map(([name, value]) =>
      el("a", { class: "label", href: `/ui/jobs?label=${part(`${name}=${value}`)}` }, `${name}=${value}`),
    ),
  );
}

/**
 * What is wrong now, and what can be done about it.
 * @param {Job} row @param {Schemas["GridAnswer"]} grid @param {boolean} told whether its problems say that already
 */
function trouble(row, grid, told) {
  const failed = row.runs.filter((run) => FAILED.has(run.state)).slice(-row.failures);
  const latest = failed.at(-1);
  const stop = switchedOff(row);
  const off =
    stop &&
    el(
      "p",
      { class: latest && row.failures ? "soft" : null },
      el("b", {}, row.paused ? "The DAG is paused" : `The ${row.schedule ? "schedule" : "job"} is disabled`),
      stop.disabled_by && ` by ${stop.disabled_by}`,
      stop.disabled_at && [" since ", time(stop.disabled_at)],
      stop.message && `: ${stop.message}`,
      row.paused && `. ${PAUSED}`,
      row.schedule ? ". Manual runs and backfills still work." : ". Manual runs still work.",
    );
  if (row.failures && latest && !told) {
    const why = grid.runs.find((run) => run.id === latest.id)?.why_text;
    const several = failed.length > 1;
    return el(
      "div",
      { class: "why" },
      el(
        "p",
        {},
        el(
          "b",
          {},
          several ? `${row.failures} failures in a row since ` : "Failed ",
          tickTime(failed[0].scheduled_at, failed[0].data),
        ),
      ),
      why && el("p", { class: "soft reason" }, withCommands(why)),
      off,
      el(
        "div",
        { class: "row" },
        el("a", { class: "button", href: runPath(latest.id) }, several ? "Open latest run" : "Open run"),
        operatorButton(row, several ? `Retry all ${failed.length}` : "Retry", () => retry(failed)),
      ),
    );
  }
  const asking = row.runs.find((run) => run.state === "approval");
  if (asking)
    return el(
      "div",
      { class: "why" },
      el("p", {}, el("b", {}, `The run for ${tickText(asking)} is waiting for approval`)),
      off,
      el("div", { class: "row" }, el("a", { class: "button", href: runPath(asking.id) }, "Review request")),
    );
  const open = row.runs.findLast((run) => run.state === "late" || run.state === "waiting");
  if (open && !told)
    return el(
      "div",
      { class: "why" },
      el("p", {}, el("b", {}, `The run for ${tickText(open)} has not started`)),
      off,
      el("div", { class: "row" }, el("a", { class: "button", href: runPath(open.id) }, "Show why")),
    );
  return off ? el("div", { class: "why" }, off) : null;
}

/**
 * Why a job still has a problem although the user has just run it successfully.
 * @param {Job} row @param {import("./problems.js").Problems} problems
 */
function manualSuccess({ project, name, last_run: run }, { problems }) {
  if (run?.state !== "success" || !["manual", "pipeline"].includes(run.origin)) return null;
  const roots = problems.filter((one) => one.kind === "failed").flatMap((one) => one.roots);
  if (!roots.some((root) => root.project === project && root.job === name)) return null;
  return el(
    "p",
    { class: "why", key: "manual" },
    el("a", { href: runPath(run.id) }, "The last manual run"),
    " succeeded, but it does not replace the failed run below. Choose ",
    el("b", {}, "Repair"),
    " to rerun that one, or ",
    el("b", {}, "Dismiss"),
    " if the manual run has done its work.",
  );
}

/** The warnings of the latest finished run, such as about a discarded result. @param {Schemas["GridAnswer"]} grid */
function resultWarnings(grid) {
  const latest = grid.runs.findLast((run) => ["success", "skipped", "failed"].includes(run.state));
  if (!latest?.warnings?.length) return null;
  return el(
    "div",
    { class: "why reason" },
    latest.warnings.map((text) => el("p", {}, el("b", {}, "Warning: "), withCommands(`${text}.`))),
    el("div", { class: "row" }, el("a", { class: "button", href: runPath(latest.id) }, "Open run")),
  );
}

// ---- past ticks, from the record ----
/** The state of runs that a state of ticks is shown as. The others have no run. @type {[RegExp, string][]} */
const TICK_STATES = [
  [/^success$/, "success"],
  [/^(upstream|followed)_failed$/, "upstream_failed"],
  [/failed|^lost$/, "failed"],
  [/cancelled/, "cancelled"],
  [/^input_skipped$/, "missed"],
  [/skipped/, "skipped"],
  [/^(running|following|due)$/, "unfinished"],
  [/^blocked$/, "blocked"],
  [/^(started_late|late|outage|failures|restored|invalid)$/, "missed"],
  [/^disabled$/, "disabled"],
];
/** @param {Job} row @param {Schemas["RecordAnswer"]} record @param {(() => void) | false} more */
function pastTicks(row, record, more) {
  /** @param {Schemas["TickRangeView"]} ticks */
  const line = (ticks) => {
    const stale = ticks.stale && ticks.state === "success";
    const state = stale ? "stale" : (TICK_STATES.find(([pattern]) => pattern.test(ticks.state))?.[1] ?? "none");
    const notes = [
      ticks.count > 1 && count(ticks.count, isPlain(record) ? "run" : "tick"),
      stale ? "the upstream data or the job's revision has changed" : ticks.state !== state && ticks.why,
      ticks.dismissed && ticks.state !== "success" && "dismissed",
    ];
    return el(
      "li",
      { key: ticks.first },
      badge(ticks.asking === ticks.count ? "approval" : state),
      ticks.run ? el("a", { href: runPath(ticks.run) }, period(ticks)) : el("span", {}, period(ticks)),
      el("span", { class: "quiet" }, withCode(notes.filter(Boolean).join(", "))),
    );
  };
  return titledSection(
    {
      title: "Schedule history",
      titleId: "ticks-title",
      extras: [
        !record.complete && el("span", { class: "quiet" }, "Earlier results are still being indexed"),
        parameters().has("until") && el("a", { class: "small", href: jobPath(row) }, "Show latest"),
        el(
          "a",
          { class: "small quiet", href: `/ui/days${query({ project: row.project, search: row.name })}` },
          "View by day",
        ),
      ],
    },
    record.ranges.length
      ? el("ul", { class: "list record" }, record.ranges.map(line))
      : el("p", { class: "quiet" }, "None yet"),
    record.more && more && el("p", { class: "more" }, linkButton("Show earlier runs", more)),
  );
}

/**
 * The latest runs, each with what it was started with, and by whom.
 * @param {Schemas["RunView"][]} runs @param {import("./dom.js").Child} search
 */
function recentRuns(runs, search) {
  const lines = runs.map((run) =>
    el(
      "li",
      { key: run.id },
      badge(shownState(run)),
      el("a", { href: runPath(run.id) }, run.name && [el("bdi", {}, run.name), ", "], time(run.created_at)),
      el("span", { class: "quiet" }, run.origin === "manual" ? `by ${run.requested_by}` : originOf(run)),
      inputText(run) && el("bdi", { class: "soft small wide" }, clipped(inputText(run), 300)),
    ),
  );
  return titledSection(
    { title: "Run history", titleId: "recent-title" },
    search,
    el("ul", { class: "list latest" }, lines),
  );
}

// ---- runs by instance, the newest at the right ----
/** Return the lines to begin with: of many steps, those that have failed most. @param {Schemas["GridAnswer"]} grid */
function gridLines({ runs, instances }) {
  const failures = instances.map((_, line) => runs.filter((run) => run.cells[line] === "failed").length);
  const lines = [...instances.keys()];
  const steps = lines
    .filter((line) => !instances[line].hook_type)
    .sort((one, other) => failures[other] - failures[one]);
  return new Set([...steps.slice(0, MANY), ...lines.filter((line) => instances[line].hook_type)]);
}
/**
 * @param {Element} place @param {Schemas["GridAnswer"]} grid @param {Set<number> | null} lines null: all
 * @param {boolean} hasSteps
 */
function drawGrid(place, { runs, instances }, lines, hasSteps) {
  if (!runs.length) return;
  const longest = Math.max(...runs.map((run) => (OPEN.has(run.state) ? 0 : (run.seconds ?? 0))), 0.5);
  const step =
    [0.2, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1200, 1800, 3600].find((one) => longest / one <= 2.4) ??
    7200 * Math.ceil(longest / 14400);
  /** @param {number} length */
  const heightOf = (length) => (length / longest) * 58;
  const marks = Array.from({ length: Math.floor(longest / step) }, (_, index) => (index + 1) * step);
  const head = el(
    "tr",
    {},
    el(
      "td",
      { class: "axis" },
      svg(
        "svg",
        { viewBox: "0 0 116 72", "aria-hidden": "true" },
        marks.map((mark) => [
          svg("path", { class: "rule", d: `M64 ${65.5 - heightOf(mark)}H116` }),
          svg(
            "text",
            { x: 56, y: 69.5 - heightOf(mark), "text-anchor": "end" },
            span(mark).replace(" min 00 s", " min").replace(".0 s", " s"),
          ),
        ]),
        svg("path", { class: "base", d: "M64 65.5H116" }),
      ),
    ),
    runs.map((run) =>
      el(
        "th",
        { scope: "col", key: run.id },
        el(
          "a",
          {
            href: runPath(run.id),
            "data-cell": true,
            "data-hint": hintOf(run),
            "aria-label": `Run ${run.name ? `${run.name} ` : ""}for ${tickText(run)}: ${word(run.state)}`,
          },
          svg(
            "svg",
            { viewBox: "0 0 24 72", "aria-hidden": "true" },
            marks.map((mark) => svg("path", { class: "rule", d: `M0 ${65.5 - heightOf(mark)}H24` })),
            svg("path", { class: "base", d: "M0 65.5H24" }),
            bar(run, heightOf(run.seconds ?? 0)),
          ),
        ),
      ),
    ),
  );
  const body = instances.map(
    (one, line) =>
      (!lines || lines.has(line)) &&
      el(
        "tr",
        { key: one.name },
        el(
          "th",
          { scope: "row", title: one.name.length > 16 ? one.name : null },
          el("span", { class: "clip" }, shortened(one.name, innerWidth < 700 ? 18 : 32)),
          " ",
          el("span", { class: "quiet" }, one.hook_type ? (KINDS[one.hook_type] ?? one.hook_type) : !hasSteps && "task"),
        ),
        runs.map((run) => {
          const state = run.cells[line];
          if (!state)
            return el(
              "td",
              { key: run.id },
              el("a", {
                href: runPath(run.id),
                "data-cell": true,
                "aria-label": `${one.name}, ${tickText(run)}: not part of this run`,
              }),
            );
          const isRetried = run.attempts[line] > 1 && one.hook_type !== "approval";
          const tries = isRetried ? `, ${run.attempts[line]} attempts` : "";
          const told = one.hook_type === "fail" && state === "skipped" ? "none" : state;
          return el(
            "td",
            { key: run.id },
            el(
              "a",
              {
                href: `${runPath(run.id)}?instance=${part(one.name)}`,
                "data-cell": true,
                "data-hint":
                  `${one.name}, ${tickText(run)}\n` + `${told === "none" ? "Not triggered" : word(state)}${tries}`,
                "aria-label": `${one.name}, ${tickText(run)}: ${word(state)}${tries}`,
              },
              icon(told),
            ),
          );
        }),
      ),
  );
  const spare = runs.length % 6;
  const near =
    runs.length > 1 &&
    Date.parse(runs[runs.length - 1].scheduled_at) - Date.parse(runs[0].scheduled_at) < runs.length * 12 * HOUR;
  /** @param {Column} run */
  const brief = ({ scheduled_at, data }) => {
    if (data) return dataText({ label: data.label.split("..")[0] }).replace(/^\S+ /, "");
    const at = Date.parse(scheduled_at);
    return near ? `${day(at) === "Today" ? "" : `${day(at).slice(0, 3)} `}${clock(at)}` : date(at);
  };
  const foot = el(
    "tr",
    { "aria-hidden": "true" },
    el("td", {}),
    spare > 0 && el("td", { colspan: spare }),
    runs
      .filter((_, column) => column >= spare && (column - spare) % 6 === 5)
      .map((run) => el("td", { colspan: 6 }, brief(run))),
  );
  const table = el("table", {}, el("thead", {}, head), el("tbody", {}, body), el("tfoot", {}, foot));
  draw(place, table);
  roving(place, "[data-cell]", (from, way, cells) => {
    const index = cells.indexOf(from);
    const column = index % runs.length;
    if (way === "left") return column > 0 && cells[index - 1];
    if (way === "right") return column < runs.length - 1 && cells[index + 1];
    return cells[index + (way === "up" ? -runs.length : runs.length)];
  });
}
/** @param {Column} run @param {number} tall */
function bar(run, tall) {
  const open = OPEN.has(run.state);
  const height = open ? 36 : Math.max(2, tall);
  const inset = open ? 0.75 : 0;
  return [
    svg("rect", {
      class: `fill-${looks(run.state)}`,
      x: 5 + inset,
      y: 65 - height,
      width: 14 - 2 * inset,
      height: height - inset,
      rx: 1,
    }),
    FAILED.has(run.state) && svg("rect", { class: `fill-${run.state}`, x: 5, y: 66, width: 14, height: 5 }),
  ];
}

/** @param {Schemas["GridAnswer"]} grid */
function failures(grid) {
  const failed = grid.runs
    .filter((run) => FAILED.has(run.state))
    .slice(-5)
    .reverse();
  return titledSection(
    { title: "Recent failures" },
    el(
      "ul",
      { class: "list reasons" },
      failed.length
        ? failed.map((run) =>
            el(
              "li",
              { key: run.id },
              el("a", { href: runPath(run.id) }, tickTime(run.scheduled_at, run.data)),
              el(
                "span",
                { class: "soft reason" },
                run.name && el("b", {}, `${run.name}: `),
                withCommands(run.why_text || word(run.state)),
              ),
              el(
                "span",
                { class: "quiet nowrap" },
                Math.max(...run.attempts) > 1 ? `${Math.max(...run.attempts)} attempts` : "",
              ),
            ),
          )
        : el(
            "li",
            { class: "quiet" },
            el(
              "span",
              { class: "wide" },
              grid.runs.length
                ? `None in the last ${grid.runs.length === 1 ? "run" : `${grid.runs.length} runs`}`
                : "None",
            ),
          ),
    ),
  );
}
/** @param {Schemas["TicksAnswer"]} ticks @param {number} place among the next ones @param {string} zone */
function plannedTick(ticks, place, zone) {
  const [tick, data] = [ticks.next[place], ticks.next_data[place]];
  const params = Object.entries(ticks.next_params?.[place] ?? {}).map(paramText);
  const inItsZone = ` (${clockIn(Date.parse(tick), zone)} ${zone.split("/").at(-1)?.replaceAll("_", " ")})`;
  return el(
    "li",
    { key: tick },
    el(
      "span",
      {},
      tickTime(tick, data, zone),
      zone !== ZONE && !data && el("span", { class: "quiet" }, inItsZone),
      params.length > 0 && el("span", { class: "quiet" }, ` with ${params.join(", ")}`),
    ),
    el(
      "span",
      { class: "quiet" },
      data ? ["runs ", time(tick, undefined, zone)] : `in ${rough(Date.parse(tick) - now())}`,
    ),
  );
}
/** When a job runs next, by its schedule or on request. @param {Job} row */
function nextRun(row) {
  const start = requestedNext(row)?.start_at ?? row.schedule?.next_tick;
  if (!start) return null;
  const moment = time(start, undefined, row.schedule?.location);
  return el("span", {}, "Next ", el("b", {}, moment), `, in ${rough(Date.parse(start) - now())}`);
}
/** @param {Schemas["LaterRunView"]} run */
const laterRun = ({ id, start_at, ...inputs }) =>
  el(
    "li",
    { key: id },
    el(
      "span",
      {},
      el("a", { href: runPath(id) }, time(start_at)),
      el("span", { class: "quiet" }, " on request", inputText(inputs) && ` with ${inputText(inputs)}`),
    ),
    el("span", { class: "quiet" }, `in ${rough(Date.parse(start_at) - now())}`),
  );
/** @param {Job} row @param {Schemas["TicksAnswer"]} ticks @param {boolean} withMissed if no record shows them */
function upcoming(row, ticks, withMissed) {
  const zone = row.schedule?.location ?? ZONE;
  const missed = ticks.past.filter((tick) => withMissed && tick.state === "missed").slice(0, 3);
  const planned = [
    ...ticks.next.map((at, place) => ({ at, line: plannedTick(ticks, place, zone) })),
    ...row.later_runs.map((run) => ({ at: run.start_at, line: laterRun(run) })),
  ].sort((one, other) => Date.parse(one.at) - Date.parse(other.at));
  const unlisted = row.later_run_count - row.later_runs.length;
  return [
    titledSection(
      { title: "Upcoming runs", titleId: "upcoming-title" },
      el(
        "ol",
        { class: "list" },
        planned.length
          ? planned.map((one) => one.line)
          : el(
              "li",
              { class: "quiet" },
              row.schedule
                ? row.schedule.state === "disabled"
                  ? "None: the schedule is disabled"
                  : "None"
                : "None: the job has no schedule",
            ),
        unlisted > 0 && el("li", { class: "quiet" }, `And ${count(unlisted, "more requested run")}`),
      ),
    ),
    missed.length > 0 &&
      titledSection(
        { title: "Missed runs" },
        el(
          "ul",
          { class: "list" },
          missed.map((tick) =>
            el(
              "li",
              {},
              el("span", {}, period(tick), tick.count > 1 && `, ${count(tick.count, isPlain(ticks) ? "run" : "tick")}`),
              el("span", { class: "quiet", "data-hint": tick.message || null }, tick.reason),
            ),
          ),
        ),
      ),
  ];
}
/**
 * @param {Schemas["GraphAnswer"]} graph
 * @param {string} project
 * @param {string} name
 */
export function around(graph, project, name) {
  const edges = {
    up: graph.edges.filter((edge) => edge.job === `${project}/${name}`),
    down: graph.edges.filter((edge) => edge.on === `${project}/${name}`),
  };
  const box = graph.nodes.find((node) => node.id === `${project}/${name}`)?.family ?? name;
  const nodes = new Map(graph.nodes.map((node) => [node.id, node]));
  /** @param {string} title @param {[string, Schemas["EdgeView"]][]} list */
  const section = (title, list) =>
    el(
      "div",
      {},
      el("h3", { class: "soft small" }, title),
      el(
        "ul",
        { class: "list" },
        list.length
          ? list.slice(0, 50).map(([id, edge]) => {
              const node = nodes.get(id);
              const [owner, ...rest] = id.split("/");
              const told = { project: owner, namespace: node?.namespace || "", name: rest.join("/") };
              return el(
                "li",
                { key: id },
                el(
                  "span",
                  { class: "clip row" },
                  icon(node?.state || "none"),
                  node?.kind === "job" && node.applied && !isForeign(node)
                    ? named(told)
                    : el("span", {}, node?.kind === "job" ? told.name : id.split(" of ")[0]),
                  node?.keys && el("span", { class: "quiet small" }, health(node.keys)),
                ),
                el(
                  "span",
                  { class: "quiet small", "data-hint": edge.resource || null },
                  node && isForeign(node)
                    ? otherTeam(node)
                    : node && !node.applied
                      ? "not applied"
                      : edge.inferred
                        ? "inferred"
                        : edge.trigger && "on success",
                ),
              );
            })
          : el("li", { class: "quiet" }, "None"),
        list.length > 50 && el("li", { class: "quiet" }, `and ${count(list.length - 50, "other")}`),
      ),
    );
  return titledSection(
    {
      title: "Dependencies",
      extras: el(
        "a",
        { class: "small quiet", href: `/ui/graph?project=${part(project)}&job=${part(box)}` },
        "View in graph",
      ),
    },
    el(
      "div",
      { class: "stack tight" },
      section(
        "Upstream",
        edges.up.map((edge) => [edge.on, edge]),
      ),
      section(
        "Downstream",
        edges.down.map((edge) => [edge.job, edge]),
      ),
    ),
  );
}

// ---- actions ----
/** @param {Job} row @param {string} text @param {() => unknown} click @param {string} [look] */
export const operatorButton = (row, text, click, look) =>
  guardedButton(lacks("operator", row), text, click, { class: look });
/** @param {Schemas["RecentRunView"][]} failed */
const retry = (failed) =>
  Promise.all(failed.map(async (one) => (await get(`/runs/${one.id}`)).run)).then(
    (runs) => openMany("retry", runs),
    (error) => say(`Could not load the runs: ${error.message}`),
  );

/** The days that a backfill offers: the week up to the latest data. @param {Schemas["RecordAnswer"] | null} record */
export function lastWeek(record) {
  const last = Date.parse(record?.ranges[0]?.data?.to ?? local(now() - DAY).slice(0, 10));
  return [last - 6 * DAY, last].map((one) => new Date(one).toISOString().slice(0, 10));
}
/** The data of a job's ticks in the plan of a replay. @param {Schemas["PlanAnswer"]["ticks"]} ticks */
function windows(ticks) {
  const text = (/** @type {string} */ at) => time(at, dateAndClock(Date.parse(at)));
  if (ticks.every(({ window }) => window.start === window.end)) return null;
  const [start, end] = [ticks[0].window.start, ticks[ticks.length - 1].window.end];
  return [
    el("p", {}, el("b", {}, "Covers data from ", text(start), " to ", text(end), ".")),
    el(
      "ul",
      { class: "list pairs choices", tabindex: 0, "aria-label": "Windows" },
      ticks
        .slice(0, WINDOWS)
        .map(({ scheduled_at, window }) =>
          el(
            "li",
            {},
            el("span", {}, text(window.start), " to ", text(window.end)),
            el("span", { class: "soft" }, "Scheduled for ", text(scheduled_at)),
          ),
        ),
    ),
    ticks.length > WINDOWS && el("p", {}, `And ${count(ticks.length - WINDOWS, "more run")}.`),
  ];
}
/** @param {Job} row */
function replay(row) {
  /** @param {number} back */
  const days = (back) => local(now() - back * DAY).slice(0, 10);
  /** @param {HTMLFormElement} form */
  const sent = (form) => ({
    project: row.project,
    job: row.name,
    start: form.from.value,
    end: form.to.value,
    parallel: Number(form.parallel.value) || 1,
    reprocess: form.which.value,
    downstream: form.down.checked,
  });
  let fingerprint = ""; // of the plan that is shown
  let newest = 0;
  ask({
    title: `Replay ${row.name}`,
    word: "Replay",
    wide: true,
    body: [
      el(
        "div",
        { class: "row" },
        formField("First scheduled date", el("input", { type: "date", name: "from", value: days(3), required: true })),
        formField("Last scheduled date", el("input", { type: "date", name: "to", value: days(1), required: true })),
        formField(
          "Parallel runs",
          el("input", { type: "number", name: "parallel", min: 1, max: 100, value: 2, required: true }),
        ),
      ),
      formField(
        "Existing runs",
        el(
          "select",
          { name: "which" },
          el("option", { value: "completed" }, "Rerun all"),
          el("option", { value: "failed" }, "Rerun those that did not succeed"),
          el("option", { value: "none" }, "Skip them"),
        ),
      ),
      check({ name: "down" }, "Include downstream jobs"),
    ],
    effect: async (form) => {
      const mine = (newest += 1);
      const plan = await postOnce("/replay-plans", sent(form));
      if (mine === newest) fingerprint = plan.fingerprint;
      if (plan.refused) throw new Error(plan.refused);
      const runs = plan.ticks.filter((/** @type {any} */ tick) => tick.run);
      const jobs = new Set(runs.map((/** @type {any} */ tick) => `${tick.project}/${tick.job}`));
      if (!runs.length) throw new Error("There is nothing to run in this range.");
      const length =
        row.median_seconds && !form.down.checked
          ? ` Takes about ${span((runs.length * row.median_seconds) / Math.max(1, Number(form.parallel.value)))}.`
          : "";
      return [
        `Starts ${count(runs.length, "run")}${jobs.size > 1 ? ` of ${jobs.size} jobs` : ""}, scheduled from ` +
          `${dateAndClock(Date.parse(runs[0].scheduled_at))} to ` +
          dateAndClock(Math.max(...runs.map((/** @type {any} */ tick) => Date.parse(tick.scheduled_at)))) +
          `${plan.total > runs.length ? `, and skips ${plan.total - runs.length}` : ""}.${length}`,
        windows(runs.filter((/** @type {any} */ tick) => tick.project === row.project && tick.job === row.name)),
        plan.notes.map((/** @type {string} */ note) => el("p", { class: "small" }, withCode(note))),
      ];
    },
    act: async (form, send) => {
      const answer = await send("/replays", { ...sent(form), fingerprint });
      session.go(`/ui/replays/${answer.replay.id}`);
      return answer.notes.length > 0 && withCode(answer.notes.join(" "));
    },
  });
}
const PAUSED = "It ignores asset updates, and runs triggered by tasks or the Airflow API will wait";
/** @param {Job} row @param {number} waiting */
export function toggle(row, waiting) {
  const off = switchedOff(row);
  const what = row.dag ? "the DAG" : row.schedule ? "the schedule for" : "the job";
  ask({
    title: `${off ? "Enable" : "Disable"} ${what} ${row.name}`,
    word: off ? "Enable" : "Disable",
    body: !off && reasonField(true, "Visible to everyone who can view the job"),
    effect: () =>
      off
        ? (row.dag ? "Waiting runs will start, and asset updates will trigger the DAG again. " : "") +
          (row.schedule
            ? "The schedule resumes. Unless the job sets catch_up, use a backfill for the runs it missed."
            : row.trigger
              ? "Runs will start automatically again."
              : "")
        : `${row.dag ? `Pauses the DAG. ${PAUSED}` : "No new runs will be scheduled"}. ` +
          `Active runs continue, and manual runs still work.` +
          `${waiting ? ` ${count(waiting, "job")} ${waiting === 1 ? "depends" : "depend"} on it.` : ""}`,
    act: async (form) => {
      const answer = await post(`/projects/${part(row.project)}/schedules/${off ? "enable" : "disable"}`, {
        jobs: [row.name],
        ...(off ? {} : { reason: form.reason.value }),
      });
      session.refresh();
      return [`${off ? "Enabled" : "Disabled"} ${row.name}.`, withCode(["", ...answer.notes].join(" "))];
    },
  });
}

// Backfills, repairs and replays: how far each has come by job and day, what it waits for; cancel and resume.
import { get, getGrouped, part, post } from "./api.js";
import { ask, check } from "./dialogs.js";
import { crown, el, pageHeading, plainTable, sheet } from "./dom.js";
import {
  clock,
  count,
  dataText,
  date,
  during,
  inExecutions,
  listed,
  MINUTE,
  now,
  rough,
  sentence,
  time,
  withCode,
  withCommands,
} from "./format.js";
import { keyLink } from "./keys.js";
import { done, kindOf, ran, replayGrid, splitBar, told } from "./replay-grid.js";
import { guardedButton, lacks } from "./rights.js";
import { session } from "./session.js";
import { KINDS, badge, fullName, projectMark } from "./states.js";
import { firstOf, jobOf } from "./table-names.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {Schemas["ReplayView"] & {blocked?: number, changed?: string[], notes?: string[]}} Replay */

/** @param {Replay} replay */
const ended = (replay) => replay.finished_at !== null;
/** @param {Replay} replay */
const range = (replay) => {
  if (replay.backfill) return during([replay.backfill.from, replay.backfill.to]);
  const data = replay.jobs.find((one) => one.job === replay.job)?.data;
  if (data) return dataText(data);
  const [from, to] = [date(Date.parse(replay.start)), date(Date.parse(replay.end))];
  return from === to ? from : `${from} to ${to}`;
};

/** @param {Replay} replay */
const jobsOf = ({ repair, job, jobs }) => (repair && jobs.length > 1 ? count(jobs.length, "job") : job);
/** @param {Replay} replay */
const nameOf = (replay) => `${KINDS[kindOf(replay)]} of ${jobsOf(replay)}`;
/** @param {Replay} replay */
const called = (replay) => `the ${kindOf(replay)} of ${jobsOf(replay)}`;

/** Return a replay, or all replays of its repair as one. @param {string} id @returns {Promise<Replay>} */
async function readReplay(id) {
  const read = async (/** @type {string} */ one) => (await get(`/replays/${part(one)}`)).replay;
  const answer = await getGrouped(`/replays/${part(id)}`);
  const replay = { ...answer.replay, changed: answer.changed, notes: answer.notes };
  if (!replay.repair) return replay;
  const { repair } = await get(`/repairs/${replay.repair}`);
  if (replay.jobs.some((/** @type {any} */ one) => one.family)) return { ...replay, ...repair }; // already merged
  const all = await Promise.all(
    repair.replays.map((/** @type {string} */ one) => (one === replay.id ? replay : read(one))),
  );
  return { ...replay, ...repair, jobs: all.flatMap((one) => one.jobs), runs: all.flatMap((one) => one.runs) };
}

/** @param {string} [id] @returns {import("./session.js").Screen} */
export default function replays(id) {
  /** @type {Replay[]} */
  let all = [];
  /** @type {Replay | null} */
  let one = null;
  /** @type {Schemas["RunView"][]} */
  let runs = [];
  /** @type {Schemas["ReplayGrid"] | null} */
  let days = null;
  const grid = replayGrid();
  return {
    title: () => (one ? nameOf(one) : "Backfills"),
    async read() {
      if (id) {
        [one, days, runs] = await Promise.all([
          readReplay(id),
          getGrouped(`/replays/${part(id)}/days`, grid.offsets),
          get("/runs", { replay: id, limit: 60 }).then((found) => found.runs),
        ]);
        return;
      }
      const found = await getGrouped("/replays", { project: session.project, limit: 200 });
      all = found.replays;
      session.agent = found.meta.agent;
    },
    view: () => (one && days ? detail(one, runs, grid.view(days)) : list(all)),
    drawn: () => void (one && days && grid.drawn(days, one.jobs)),
    concerns: (change) => change.what.includes("replays") || !change.all_runs,
  };
}

/** @param {Replay[]} all */
function list(all) {
  return sheet(
    pageHeading("Backfills and repairs", all.length ? `${all.filter((one) => !ended(one)).length} unfinished` : ""),
    all.length
      ? el(
          "div",
          { class: "scroll" },
          plainTable(
            ["State", "Job", "Range", "Progress", "Started", "By"].map((title, index) =>
              el("th", { scope: "col", class: index > 3 || title === "Range" ? "spare" : null }, title),
            ),
            all.map((replay) =>
              el(
                "tr",
                { key: replay.id },
                el("td", {}, badge(replay.state)),
                el(
                  "td",
                  {},
                  projectMark(replay),
                  el("a", { class: "name", href: `/ui/replays/${replay.id}` }, replay.job),
                  replay.jobs.length > 1 &&
                    el("span", { class: "quiet" }, ` and ${count(replay.jobs.length - 1, "more job")}`),
                  " ",
                  el("span", { class: "label" }, kindOf(replay)),
                ),
                el(
                  "td",
                  { class: "nowrap spare" },
                  kindOf(replay) === "repair" ? count(replay.ticks, "run") : range(replay),
                ),
                el(
                  "td",
                  { class: "meter" },
                  splitBar(replay),
                  el(
                    "span",
                    { class: "quiet small" },
                    ran(replay) + `${replay.counts.failed ? `, ${replay.counts.failed} failed` : ""}`,
                  ),
                ),
                el("td", { class: "nowrap spare" }, time(replay.created_at)),
                el("td", { class: "soft spare" }, replay.requested_by),
              ),
            ),
          ),
        )
      : el(
          "div",
          { class: "empty" },
          el("p", {}, "None yet. Start a backfill in ", el("a", { href: "/ui/days" }, "Days"), " or on a job's page."),
        ),
  );
}

/** @param {Replay} replay @param {Schemas["RunView"][]} runs @param {Element} grid */
function detail(replay, runs, grid) {
  const finished = done(replay);
  const spent = now() - Date.parse(replay.created_at);
  const left = !ended(replay) && finished && replay.round === 1 ? (spent / finished) * (replay.ticks - finished) : null;
  const failed = replay.counts.failed ?? 0;
  const executions = inExecutions(replay.executions, replay.made);
  const missing = lacks("operator", ...runs, ...replay.jobs); // only its runs have a namespace
  return sheet(
    crown(
      [
        el("a", { href: "/ui/replays" }, "Backfills and repairs"),
        el("code", { "data-hint": replay.id }, replay.id.slice(0, 10)),
      ],
      [el("h1", {}, nameOf(replay), kindOf(replay) !== "repair" && `, ${range(replay)}`), badge(replay.state)],
      [
        el(
          "div",
          { class: "facts" },
          el(
            "span",
            {},
            el("b", {}, `${finished - replay.passed} of ${count(replay.ticks, "run")}`),
            `: ${told(replay).toLowerCase()}`,
            replay.blocked ? `; ${replay.blocked} of these could not run` : "",
          ),
          executions && el("span", {}, `${replay.made} started${executions}`),
          el("span", {}, `${replay.parallel} in parallel${replay.reverse ? ", newest first" : ""}`),
          el("span", {}, `Started by ${replay.requested_by} `, time(replay.created_at)),
          ended(replay)
            ? el("span", {}, "Finished ", time(/** @type {string} */ (replay.finished_at)))
            : left !== null &&
                el(
                  "span",
                  {},
                  `${left < MINUTE ? "Less than a minute" : `About ${rough(left)}`} left (${clock(now() + left)})`,
                ),
        ),
      ],
      el(
        "div",
        { class: "row" },
        ended(replay)
          ? guardedButton(missing, "Resume", () => resume(replay), {
              disabled: finished === replay.ticks && !failed && !replay.counts.cancelled && !replay.blocked,
            })
          : guardedButton(missing, "Cancel", () => cancel(replay)),
      ),
    ),
    splitBar(replay),
    replay.why &&
      el(
        "div",
        { class: "why" },
        el("p", { class: "reason" }, withCommands(sentence(replay.why))),
        replay.until && el("p", { class: "soft" }, "Times out ", time(replay.until)),
      ),
    replay.notes?.map((note) => el("p", { class: "soft reason" }, withCode(`${note}.`))),
    replay.jobs.map(failedKeys),
    grid,
  );
}
/** @param {Schemas["ReplayedJobView"]} one */
function failedKeys({ project, job, keys }) {
  if (!keys?.attention.length) return null;
  const links = keys.attention.map((key) => keyLink({ project, name: job }, key));
  return el("p", {}, el("b", {}, job), " failed for ", firstOf(links, keys.total - keys.healthy));
}

/** @param {Replay} replay */
function cancel(replay) {
  ask({
    title: `Cancel ${called(replay)}`,
    word: `Cancel ${kindOf(replay)}`,
    effect: () =>
      `Cancels ${count(replay.made + replay.passed - done(replay), "unfinished run")} and starts no new ones. ` +
      `${count(replay.ticks - done(replay), "run")} will be left undone. You can resume later.`,
    act: async () => {
      await post(`/replays/${replay.id}/cancel`);
      session.refresh();
      return `Cancelling ${called(replay)}.`;
    },
  });
}
/** @param {Replay} replay */
function resume(replay) {
  const rest = replay.ticks - replay.made - replay.passed;
  const changed = (replay.changed ?? []).map((key) => fullName(jobOf(key)));
  ask({
    title: `Resume ${called(replay)}`,
    word: "Resume",
    body: [
      check({ name: "failed", checked: rest <= 0 }, "Also retry failed runs"),
      changed.length > 0 &&
        check({ name: "latest" }, "Use the current job definitions", `Changed jobs: ${listed(changed, 5)}`),
    ],
    effect: (form) =>
      `Starts ${count(Math.max(0, rest), "remaining run")}` +
      `${form.failed.checked ? ` and retries ${count(replay.counts.failed ?? 0, "failed run")}` : ""}.` +
      (changed.length && !form.latest.checked ? ` Uses the ${kindOf(replay)}'s original job definitions.` : ""),
    act: async (form) => {
      await post(`/replays/${replay.id}/resume`, {
        failed: form.failed.checked,
        ...(form.latest?.checked && { latest: true }),
      });
      session.refresh();
      return `Resumed ${called(replay)}.`;
    },
  });
}

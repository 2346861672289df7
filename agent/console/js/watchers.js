// Watchers as part of their jobs, and the watchers and continuous jobs that are failing.
import { get, part, query } from "./api.js";
import { el, problemEntry, searchField, titledSection } from "./dom.js";
import { count, time, withCode, withCommands } from "./format.js";
import { withOutput } from "./problems.js";
import { session } from "./session.js";
import { badge, fullName, fullyNamed, jobPath, runPath } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {Schemas["WatcherView"]} Watcher */
/** @typedef {Schemas["JobStateView"]} Job */

/** The badge and the word for each state of a watcher. @type {Record<string, [string, string]>} */
const STATES = {
  disabled: ["disabled", "Disabled"],
  starting: ["queued", "Starting"],
  watching: ["running", "Watching"],
  blocked: ["late", "Blocked"],
  failing: ["failed", "Failing"],
};

/** The watchers of some jobs, by `project/job`. @param {Job[]} jobs @returns {Promise<Map<string, Watcher>>} */
export async function readWatchers(jobs) {
  const watched = jobs.filter((job) => job.trigger?.watcher);
  const only = watched.length === 1 ? watched[0].name : null;
  const found = new Map();
  for (const project of new Set(watched.map((job) => job.project)))
    for (const one of (await get(`/projects/${part(project)}/watchers`, { job: only })).watchers)
      found.set(`${project}/${one.job}`, one);
  return found;
}

/** What a watcher is doing, for the list of jobs. @param {Watcher} watcher */
export function watcherCell(watcher) {
  const hint = watcher.blocked ?? watcher.note;
  const warnings = watcher.warnings.map((warning) => warning.message);
  return el(
    "td",
    { class: "next" },
    watcher.state === "watching" && watcher.last_check_at
      ? el("span", { class: "quiet" }, "Checked ", time(watcher.last_check_at))
      : el("span", { "data-hint": hint }, badge(STATES[watcher.state][0], `Watcher ${watcher.state}`)),
    warnings.length > 0 &&
      el("div", { class: "is-late small", "data-hint": warnings.join("\n") }, count(warnings.length, "warning")),
  );
}

/** The form that opens the runs of a file. @param {Job} job */
export function fileSearch({ project, name }) {
  const submit = async (/** @type {any} */ event) => {
    event.preventDefault();
    const text = event.target.file.value.trim();
    // Only a whole name is found in the agent's index. A part of one is compared with each run.
    const whole = `event.path=${text}`;
    const found = await get("/runs", { project, job: name, param: whole, limit: 1 }).catch(() => null); // Runs says why
    const param = found?.runs.length ? whole : `event.path~=${text}`;
    session.go(`/ui/runs${query({ project, job: name, param })}`);
  };
  return el(
    "form",
    { class: "filters", role: "search", key: "file-search", on: { submit } },
    searchField("File", "File name or path", { name: "file", required: true }),
    el("button", {}, "Find its runs"),
  );
}

/** Why a file may have no run, for the result of a search. @param {Watcher} watcher @param {boolean} isEmpty */
export function unloadedFiles({ state, source, waiting }, isEmpty) {
  const reasons = [
    state !== "watching" && `The watcher is ${state}, so new files may have no run yet.`,
    waiting && `${count(waiting, "file is", "files are")} waiting for a run.`,
    isEmpty && ["Only files that match ", el("code", {}, source), " get a run, unless they are excluded or ignored."],
  ].filter(Boolean);
  return (
    reasons.length > 0 &&
    el(
      "div",
      { class: "why", key: "files" },
      reasons.map((text) => el("p", {}, text)),
    )
  );
}

/** The section about its watcher on a job's page. @param {Job} job @param {Watcher} watcher */
export function watcherSection(job, watcher) {
  const [look, word] = STATES[watcher.state];
  /** @param {string} name @param {...import("./dom.js").Child} value */
  const line = (name, ...value) => el("li", { key: name }, el("span", { class: "soft" }, name), el("span", {}, value));
  /** @param {string} name @param {import("./dom.js").Child} text */
  const wide = (name, text) => el("li", { key: name }, el("span", { class: "wide reason" }, text));
  const history = jobPath({ project: job.project, name: watcher.watcher });
  return titledSection(
    {
      title: "Watcher",
      titleId: "watcher-title",
      key: "watcher",
      extras: el("a", { class: "small quiet", href: history }, "View its runs"),
    },
    el(
      "ul",
      { class: "list" },
      wide("source", el("code", {}, watcher.source)),
      line("State", badge(look, word)),
      watcher.run && line("Log", el("a", { href: runPath(watcher.run) }, "Open run")),
      line("Last check", watcher.last_check_at ? time(watcher.last_check_at) : "Unknown"),
      line(
        "Last event",
        watcher.last_event_at && watcher.last_event_run
          ? el("a", { href: runPath(watcher.last_event_run) }, time(watcher.last_event_at))
          : "None",
      ),
      typeof watcher.waiting === "number" &&
        line("Waiting", watcher.waiting ? count(watcher.waiting, "file") : "No files"),
      watcher.blocked && wide("blocked", ["Events are waiting, because ", withCommands(watcher.blocked), "."]),
      watcher.note && wide("note", el("span", { class: "soft" }, withCommands(watcher.note))),
      watcher.warnings.map(({ kind, message }) =>
        wide(`warning ${kind}`, [el("b", {}, "Warning: "), withCommands(message)]),
      ),
    ),
  );
}

/** The entries of a list of failing jobs. @param {import("./problems.js").Problems} answer */
export const failingLines = (answer) => answer.failing_jobs.map(failingLine);

/** @param {Schemas["FailingJobView"]} one */
function failingLine(one) {
  const job = { ...one, name: one.watcher_of ?? one.job };
  const subject = one.watcher_of ? "Its watcher" : "The job";
  const run = one.run ?? one.stuck_run ?? one.held_run;
  const what = !one.run ? "cannot start" : one.disabled ? "failed and was disabled" : "is failing";
  return problemEntry({
    key: `failing ${one.project}/${one.job}`,
    badge: badge(one.stuck_run ? "blocked" : "failed"),
    what: [
      el("p", {}, fullyNamed(job)),
      el(
        "p",
        { class: "soft reason" },
        `${subject} ${what}: `,
        one.watcher_of || one.held_run ? withCode(one.why) : withOutput(one),
      ),
    ],
    since: [
      el("p", {}, one.run ? count(one.failures, "failed run") : one.held_run ? "Held" : "Not started"),
      el("p", { class: "quiet small" }, "since ", time(one.since)),
    ],
    actions:
      run && el("a", { class: "button", href: runPath(run), "aria-label": `Open run of ${fullName(one)}` }, "Open run"),
  });
}

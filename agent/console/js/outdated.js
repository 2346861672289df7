// The dbt models that are out of date, by job, each with its full refresh and its dismissal.
import { post } from "./api.js";
import { nodeName } from "./dbt.js";
import { ask, check, reasonField } from "./dialogs.js";
import { el, problemEntry, titledSection } from "./dom.js";
import { count, during, listed } from "./format.js";
import { repair } from "./repair.js";
import { guardedButton, lacks } from "./rights.js";
import { session } from "./session.js";
import { badge, fullName, fullyNamed } from "./states.js";
import { CAUSES, firstOf, jobLink, tableLink } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["OutdatedModelView"]} Model */
/** @typedef {{project: string, namespace: string, job: string}} Job */

const NAMED = 4; // models of a job that are shown at once, and its readers

/** @param {Job} job */
const keyOf = (job) => `${job.project}/${job.job}`;
/** Return one model of each job. @param {Model[]} models */
const jobsOf = (models) => [...new Map(models.map((model) => [keyOf(model), model])).values()];
/** @param {Job[]} jobs */
const namesOf = (jobs) => listed(jobs.map(fullName), NAMED);

/** Return a button that plans the refresh of some jobs. @param {Job[]} jobs */
function refreshOf(jobs) {
  const title = `Full refresh of ${namesOf(jobs)}`;
  const click = () => repair(title, { jobs: jobs.map(keyOf), full_refresh: true, stale: true });
  return guardedButton(lacks("user", ...jobs), "Full refresh", click, {
    key: "refresh",
    class: "first",
    "aria-label": title,
  });
}
/** The same for one job. @param {Job} job */
export const refreshButton = (job) => refreshOf([job]);

/** Ask which models need no refresh. @param {Model[]} models @param {number} seen the index of their list */
function dismiss(models, seen) {
  /** @param {HTMLFormElement} form */
  const chosen = (form) => new FormData(form).getAll("model").map((place) => models[Number(place)]);
  /** @param {Model} model @param {number} place */
  const choice = ({ id }, place) => check({ name: "model", value: String(place), checked: true }, nodeName(id).name);
  ask({
    title: `Dismiss models in ${namesOf(jobsOf(models))}`,
    word: "Dismiss",
    body: [el("div", { class: "choices" }, models.map(choice)), reasonField(true)],
    effect: (form) => {
      if (!chosen(form).length) throw new Error("Select at least one model.");
      return `Marks ${count(chosen(form).length, "model")} as up to date. No rows change and no jobs are rerun.`;
    },
    act: async (form) => {
      let dismissed = 0;
      for (const own of Map.groupBy(chosen(form), keyOf).values()) {
        const { project, job } = own[0];
        const sent = { project, jobs: [job], models: own.map(({ id }) => id), reason: form.reason.value, seen };
        dismissed += (await post("/problems/dismiss", sent)).models.length;
      }
      session.refresh();
      return `Dismissed ${count(dismissed, "model")}.`;
    },
  });
}

/** @param {Model} model */
function modelLine({ id, table, cause, first, last, refreshable, refresh_command }) {
  const days = first && last ? during([...new Set([first, last])]) : "all days";
  return el(
    "p",
    { class: "soft", key: id },
    tableLink(table),
    `, ${days}: ${CAUSES[cause]}.`,
    !refreshable && manualCure(refresh_command),
  );
}

/** Return what to do about a model that prime does not refresh. @param {string | undefined} command with dbt 2 */
function manualCure(command) {
  if (command) return [" With dbt 2, refresh it with ", el("code", {}, command), "."];
  return [
    " prime cannot refresh it because it sets ",
    el("code", {}, "full_refresh: false"),
    ". Fix the rows manually, then dismiss it.",
  ];
}

/** @param {Model[]} models those that one refresh mends @param {number} seen */
function jobLine(models, seen) {
  const jobs = jobsOf(models);
  const own = new Set(jobs.map(keyOf));
  const readers = [...new Set(models.flatMap((model) => model.readers))].filter((reader) => !own.has(reader));
  const rest = models.slice(NAMED);
  const dismissal = guardedButton(lacks("operator", ...jobs), "Dismiss", () => dismiss(models, seen), {
    key: "dismiss",
    "aria-label": `Dismiss models in ${namesOf(jobs)}`,
  });
  return problemEntry({
    key: keyOf(jobs[0]),
    badge: badge("stale", "Out of date"),
    what: [
      el(
        "p",
        {},
        jobs.map((job, place) => [place > 0 && ", ", fullyNamed({ ...job, name: job.job })]),
      ),
      models.slice(0, NAMED).map(modelLine),
      rest.length > 0 && el("details", {}, el("summary", {}, count(rest.length, "more model")), rest.map(modelLine)),
      readers.length > 0 &&
        el("p", { class: "soft small" }, "Read by ", firstOf(readers.slice(0, NAMED).map(jobLink), readers.length)),
    ],
    since: el("p", {}, count(models.length, "model")),
    actions: [models.some((model) => model.refreshable) && refreshOf(jobs), dismissal],
  });
}

/** Return whether a job reads out-of-date models of another. @param {Model[]} reader @param {Model[]} writer */
const reads = (reader, writer) => writer.some((model) => model.refreshable && model.readers.includes(keyOf(reader[0])));

/** Return the models by the topmost job above theirs, whose refresh also mends them. @param {Model[]} models */
function byRefresh(models) {
  const jobs = [...Map.groupBy(models, keyOf).values()];
  /** @param {Model[]} job */
  function topOf(job) {
    const way = new Set([job]);
    for (const below of way) way.add(jobs.find((other) => !way.has(other) && reads(below, other)) ?? below);
    return [...way].at(-1);
  }
  return [...Map.groupBy(jobs, topOf).values()].map((some) => some.flat());
}

/** Return an entry for each refresh. @param {import("./problems.js").Problems} answer */
export function outdatedLines({ outdated_models: models, index }) {
  return byRefresh(models).map((some) => jobLine(some, index));
}

/** Return the section of the overview. @param {import("./problems.js").Problems} answer */
export function outdatedModels(answer) {
  const { outdated_models: models, outdated_model_count: total } = answer;
  const lines = outdatedLines(answer);
  if (!lines.length) return null;
  return titledSection(
    {
      title: count(total, "out-of-date model"),
      titleId: "outdated-title",
      key: "outdated",
      remark: "Rows may be missing or wrong even though dbt succeeded",
    },
    el("ul", { class: "attention" }, lines),
    total > models.length &&
      el(
        "p",
        { class: "more quiet" },
        `${models.length} of ${total}. `,
        el("a", { href: "/ui/tables?only_problems=true&by=job" }, "Show all tables with missing or stale data"),
      ),
  );
}

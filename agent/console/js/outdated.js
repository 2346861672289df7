// The dbt models that are out of date, by job, each with its full refresh and its dismissal.
import { post } from "./api.js";
import { nodeName } from "./dbt.js";
import { ask, check, reasonField } from "./dialogs.js";
import { el } from "./dom.js";
import { count, during } from "./format.js";
import { repair } from "./repair.js";
import { guarded, lacks } from "./rights.js";
import { session } from "./session.js";
import { badge, fullName, fullyNamed } from "./states.js";
import { CAUSES, firstOf, jobLink, tableLink } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["OutdatedModelView"]} Model */

const NAMED = 4; // models of a job that are shown at once, and its readers

/** Return a button that plans the refresh of a job. @param {{project: string, namespace: string, job: string}} job */
export function refreshButton(job) {
  const title = `Full refresh of ${fullName(job)}`;
  const click = () => repair(title, { jobs: [`${job.project}/${job.job}`], full_refresh: true, stale: true });
  const props = { key: "refresh", type: "button", class: "first", "aria-label": title, on: { click } };
  return el("button", guarded(lacks("user", job), props), "Full refresh");
}

/** Ask which models of a job need no refresh. @param {Model[]} models @param {number} seen the index of their list */
function dismiss(models, seen) {
  const { project, job } = models[0];
  /** @param {HTMLFormElement} form */
  const chosen = (form) => new FormData(form).getAll("model");
  /** @param {Model} model */
  const choice = ({ id }) => check({ name: "model", value: id, checked: true }, nodeName(id).name);
  ask({
    title: `Dismiss models of ${fullName(models[0])}`,
    word: "Dismiss",
    body: [el("div", { class: "choices" }, models.map(choice)), reasonField(true)],
    effect: (form) => {
      if (!chosen(form).length) throw new Error("Choose a model.");
      return `Counts ${count(chosen(form).length, "model")} as right. No row changes, and no reader runs again.`;
    },
    act: async (form) => {
      const sent = { project, jobs: [job], models: chosen(form), reason: form.reason.value, seen };
      const answer = await post("/problems/dismiss", sent);
      session.refresh();
      return `Dismissed ${count(answer.models.length, "model")}.`;
    },
  });
}

/** @param {Model} model */
function modelLine({ id, table, cause, first, last, refreshable }) {
  const days = first && last ? during([...new Set([first, last])]) : "all days";
  return el(
    "p",
    { class: "soft", key: id },
    tableLink(table),
    `, ${days}: ${CAUSES[cause]}.`,
    !refreshable && [
      " It stays so, because of ",
      el("code", {}, "full_refresh: false"),
      ". Correct it, and dismiss it.",
    ],
  );
}

/** @param {Model[]} models of one job @param {number} seen */
function jobLine(models, seen) {
  const [job] = models;
  const readers = [...new Set(models.flatMap((model) => model.readers))];
  const rest = models.slice(NAMED);
  const dismissal = {
    key: "dismiss",
    type: "button",
    "aria-label": `Dismiss models of ${fullName(job)}`,
    on: { click: () => dismiss(models, seen) },
  };
  return el(
    "li",
    { key: `${job.project}/${job.job}` },
    badge("stale", "Out of date"),
    el(
      "div",
      { class: "what" },
      el("p", {}, fullyNamed({ ...job, name: job.job })),
      models.slice(0, NAMED).map(modelLine),
      rest.length > 0 && el("details", {}, el("summary", {}, count(rest.length, "more model")), rest.map(modelLine)),
      readers.length > 0 &&
        el("p", { class: "soft small" }, "Read by ", firstOf(readers.slice(0, NAMED).map(jobLink), readers.length)),
    ),
    el("div", { class: "since" }, el("p", {}, count(models.length, "model"))),
    el(
      "div",
      { class: "act row" },
      models.some((model) => model.refreshable) && refreshButton(job),
      el("button", guarded(lacks("operator", job), dismissal), "Dismiss"),
    ),
  );
}

/** Return an entry for each job. Older agents send no models. @param {import("./problems.js").Problems} answer */
export function outdatedLines({ outdated_models: models = [], index }) {
  const byJob = Map.groupBy(models, (model) => `${model.project}/${model.job}`);
  return [...byJob.values()].map((own) => jobLine(own, index));
}

/** Return the section of the overview. @param {import("./problems.js").Problems} answer */
export function outdatedModels(answer) {
  const { outdated_models: models, outdated_model_count: total } = answer;
  const lines = outdatedLines(answer);
  if (!lines.length) return null;
  return el(
    "section",
    { "aria-labelledby": "outdated-title", key: "outdated" },
    el(
      "div",
      { class: "head" },
      el("h2", { id: "outdated-title" }, count(total, "out-of-date model")),
      el("span", { class: "quiet" }, "They may have missing or wrong rows, although dbt has succeeded"),
    ),
    el("ul", { class: "attention" }, lines),
    total > models.length &&
      el(
        "p",
        { class: "more quiet" },
        `${models.length} of ${total}. `,
        el("a", { href: "/ui/tables?only_problems=true&by=job" }, "Show all tables that lack data"),
      ),
  );
}

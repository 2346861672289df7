// The form that starts a run of a job with its params, alone or with the jobs around it.
import { get, part, postOnce } from "./api.js";
import { ask, check } from "./dialogs.js";
import { el, formField } from "./dom.js";
import { MINUTE, ZONE, count, listed, now, withCode } from "./format.js";
import { lacks } from "./rights.js";
import { session } from "./session.js";
import { runPath } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */

const NAMED = 5; // other jobs in a sentence
const SCOPES = [
  ["", "This job only"],
  ["upstream", "With upstream jobs"],
  ["downstream", "With downstream jobs"],
  ["pipeline", "With upstream and downstream jobs"],
];

/** The local time of a moment, for a field. @param {number} moment */
export const local = (moment) =>
  new Date(moment - new Date(moment).getTimezoneOffset() * MINUTE).toISOString().slice(0, 16);
/**
 * @typedef {{type: string, default: string | null, description: string, pattern?: string, choices?: string[],
 * required?: boolean}} Param
 */
/** Whether the task computes the value of a param that is not sent. @param {Param} param */
const isComputed = (param) => param.default === null && param.required === false;
/** @param {Param} param */
const isRequired = (param) => param.default === null && !isComputed(param);
/** What a parameter of each type accepts, as a pattern and in words. @type {Record<string, string[]>} */
const FORMS = {
  integer: [String.raw`\s*[+\-]?\d+\s*`, "A whole number"],
  number: [String.raw`\s*[+\-]?(\d+(\.\d*)?|\.\d+)([eE][+\-]?\d+)?\s*`, "A number, such as 2.5"],
};
/** Return whether a choice is the default. 1.0 is the same as 1. @param {Param} param @param {string} text */
const isDefault = (param, text) =>
  text === param.default || (param.type === "number" && param.default !== null && +text === +param.default);
/** Let the form refuse a text that is not JSON. @param {{target: HTMLTextAreaElement}} event */
function checkJson({ target }) {
  try {
    if (target.value.trim()) JSON.parse(target.value);
    target.setCustomValidity("");
  } catch (error) {
    target.setCustomValidity(`Expected JSON: ${/** @type {Error} */ (error).message}`);
  }
}
/**
 * Return a field that keeps a value as it is: one for numbers would round, and one of a single line drops line ends.
 * @param {string} name @param {Param} param @param {boolean} disabled
 */
export function paramField(name, param, disabled) {
  const props = { name: `param ${name}`, required: isRequired(param), autocomplete: "off", disabled };
  const choices = param.type === "boolean" ? ["true", "false"] : param.choices;
  if (choices)
    return el(
      "select",
      { ...props, required: props.required && !choices.includes("") },
      param.default === null &&
        !choices.includes("") &&
        el("option", { value: "" }, props.required ? "Choose…" : "Default"),
      choices.map((value) => el("option", { value, selected: isDefault(param, value) }, value)),
    );
  if (param.type === "date") return el("input", { ...props, type: "date", value: param.default ?? "" });
  if (param.type === "json")
    return el("textarea", { ...props, rows: 4, spellcheck: "false", on: { input: checkJson } }, param.default ?? "");
  if (param.default?.includes("\n")) return el("textarea", { ...props, rows: 4 }, param.default);
  const [pattern, title] = FORMS[param.type] ?? [];
  return el("input", { ...props, value: param.default ?? "", pattern, title });
}
/** @typedef {{project: string, name: string, namespace: string}} Job */
/** Return the other jobs that a pipeline would run. @param {Job} row @param {string} scope */
async function others(row, scope) {
  const around = { job: row.name, upstream: scope === "upstream", downstream: scope === "downstream" };
  /** @type {{nodes: Schemas["NodeView"][]}} */
  const { nodes } = await get(`/projects/${part(row.project)}/graph`, around);
  const ids = nodes.filter((node) => node.kind === "job").map((node) => node.id);
  const own = `${row.project}/`;
  return ids.filter((id) => id !== own + row.name).map((id) => (id.startsWith(own) ? id.slice(own.length) : id));
}
/** The fields for the day of the data, or else for a time. @param {string | undefined} day */
function timeFields(day) {
  if (day)
    return [
      formField("Data date", el("input", { type: "date", name: "day", value: day, required: true })),
      el("div", { hidden: true }, formField("Window", el("select", { name: "at" }))),
    ];
  const value = local(Math.floor(now() / MINUTE) * MINUTE);
  return formField(
    "Scheduled time",
    el("input", { type: "datetime-local", name: "at", value, required: true }),
    el("small", {}, `${ZONE}. Determines the run's data window.`),
  );
}
/**
 * Offer the ticks with the data of the form's day, and return the chosen one in words.
 * @param {Job} row @param {HTMLFormElement} form
 */
async function offerTicks(row, form) {
  const day = form.day.value;
  if (!day) throw new Error("Choose a day.");
  if (form.at.dataset.day !== `${row.name} ${day}`) {
    const path = `/projects/${part(row.project)}/jobs/${part(row.name)}/ticks`;
    /** @type {{of_day: {scheduled_at: string, due: boolean, data: {label: string} | null}[]}} */
    const { of_day } = await get(path, { day, limit: 1, next: 0 });
    if (form.day.value !== day) return ""; // a later call follows
    const options = of_day.map(({ scheduled_at, data, due }) =>
      el("option", { value: scheduled_at }, `${data?.label ?? day}${due ? "" : " (not due yet)"}`),
    );
    form.at.replaceChildren(...options);
    form.at.selectedIndex = Math.max(0, of_day.filter((tick) => tick.due).length - 1);
    form.at.dataset.day = `${row.name} ${day}`;
    form.at.closest("div").hidden = options.length < 2;
  }
  if (!form.at.value) throw new Error(`No scheduled run of ${row.name} covers ${day}.`);
  return ` for ${form.at.selectedOptions[0].text}`;
}
/**
 * @param {Schemas["JobDetailView"]} detail @param {Job} job @param {string} [day] its latest day of data, if any
 * @param {string[]} [keys] of a family, from which the user chooses one
 */
export function runNow(detail, job, day, keys) {
  const chosen = (/** @type {HTMLFormElement} */ form) =>
    keys ? { ...job, name: `${job.name}.${form.partition.value}` } : job;
  const choices = keys && ["", ...keys].map((value) => el("option", { value }, value || "Choose…"));
  /** @type {[string, Param][]} */
  const params = Object.entries(detail.spec.params ?? {});
  /** Free text can become part of a script, so it is an override. @param {Param} param */
  const missing = (param) =>
    ["string", "json"].includes(param.type) && !param.pattern && !param.choices ? lacks("user", job) : "";
  const given = new Map(params.map(([name, param]) => [name, param.default]));
  /** @param {HTMLFormElement} form */
  const values = (form) => {
    /** @type {Record<string, any>} */
    const found = {};
    for (const [name, param] of params) {
      const field = /** @type {HTMLInputElement | null} */ (form.elements.namedItem(`param ${name}`));
      if (!field || field.disabled) continue;
      const text = field.value.trim();
      if (isComputed(param) && !field.value) continue;
      if (param.type === "boolean") found[name] = field.matches(":checked") || text === "true";
      else if (param.type === "string") found[name] = field.value;
      else if (param.type === "json" && text)
        found[name] = field.value; // as text, which keeps all digits
      else if (text) found[name] = /^[+-]?\d+$/.test(text) ? BigInt(text) : text; // the agent reads the others
    }
    return found;
  };
  ask({
    title: `Run ${job.name} now`,
    word: "Run now",
    body: [
      keys && formField("Key", el("select", { name: "partition" }, choices)),
      timeFields(day),
      params.map(([name, param]) =>
        param.type === "boolean" && !isComputed(param)
          ? check({ name: `param ${name}`, checked: param.default === "true" }, name, param.description)
          : formField(
              [
                name,
                param.default === null &&
                  el("span", { class: "quiet" }, isRequired(param) ? " (required)" : " (optional)"),
              ],
              paramField(name, param, Boolean(missing(param))),
              param.description && el("small", {}, param.description),
              param.type === "json" && el("small", {}, "JSON, such as ", el("code", {}, '{"key": "value"}')),
              param.pattern && !param.choices && el("small", {}, "Must match ", el("code", {}, param.pattern)),
              missing(param) && el("small", {}, `${missing(param)}: a string without a pattern counts as an override`),
            ),
      ),
      !params.length && el("p", { class: "quiet" }, "This job has no parameters."),
      formField(
        "Jobs to run",
        el(
          "select",
          { name: "scope" },
          SCOPES.map(([value, text]) => el("option", { value }, text)),
        ),
      ),
      check({ name: "wait" }, "Wait for dependencies", "Otherwise, the run starts immediately"),
    ],
    effect: async (form) => {
      if (keys && !form.partition.value) throw new Error("Choose a key. To run all keys, use Backfill.");
      const row = chosen(form);
      const scope = form.scope.value;
      form.wait.disabled = Boolean(scope); // the runs of a pipeline wait for each other
      const needed = params.find(([, param]) => isRequired(param) && missing(param));
      if (needed) throw new Error(`The job has no default for ${needed[0]}. ${missing(needed[1])}.`);
      const changed = Object.entries(values(form)).filter(([name, value]) => String(value) !== (given.get(name) ?? ""));
      const more = scope ? await others(row, scope) : [];
      return (
        `Starts a run of ${row.name}${day ? await offerTicks(row, form) : ""}` +
        (detail.spec.steps ? ` (${count(Object.keys(detail.spec.steps).length, "step")})` : "") +
        (changed.length ? ` with ${listed(changed.map(([name, value]) => `${name} = ${value}`))}` : "") +
        (more.length ? `, and ${count(more.length, "other job")} in dependency order: ${listed(more, NAMED)}` : "") +
        ". Does not affect the schedule."
      );
    },
    act: async (form) => {
      const row = chosen(form);
      const scope = form.scope.value;
      const answer = await postOnce(
        `/projects/${part(row.project)}/jobs/${part(row.name)}/${scope ? "pipelines" : "runs"}`,
        {
          scheduled_at: new Date(form.at.value).toISOString(),
          params: values(form),
          ...(scope ? { scope } : { check_dependencies: form.wait.checked }),
        },
      );
      /** @type {Schemas["RunView"][]} */
      const runs = scope ? answer.pipeline.runs : [answer.run];
      session.go(runPath((runs.find((run) => run.project === row.project && run.job === row.name) ?? runs[0]).id));
      return answer.notes.length > 0 && withCode(answer.notes.join(" "));
    },
  });
}

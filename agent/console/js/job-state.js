// The state that a job keeps between its runs: on the job's page, and before and after a run.
import { get } from "./api.js";
import { el, titledSection } from "./dom.js";
import { time } from "./format.js";
import { stringify } from "./json.js";
import { runPath } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */

/** @type {Record<string, string>} */
const HOOKS = { "state-load": "Before", "state-save": "After" };

/** @param {unknown} value */
const json = (value) => el("pre", { tabindex: 0, class: "json" }, stringify(value, 2));

/** @param {Schemas["StateValueAnswer"]} state */
export const jobState = ({ value, run, updated_at }) =>
  titledSection(
    {
      title: "State",
      titleId: "state-title",
      remark: updated_at
        ? ["Set by ", run ? el("a", { href: runPath(run) }, "a run") : "a user", " ", time(updated_at)]
        : "Initial value",
    },
    json(value),
  );

/** The hooks that load and save the state of a run. @param {Schemas["RunView"]} run */
export const stateHooks = (run) => run.instances.filter((one) => one.type !== "task" && Object.hasOwn(HOOKS, one.name));

/** Read the outputs of these hooks. @param {Schemas["RunView"]} run */
export async function readRunState(run) {
  const found = await Promise.all(
    stateHooks(run).map(({ name }) => get(`/runs/${run.id}/outputs`, { instance: name })),
  );
  return found.flatMap((one) => one.outputs);
}

/** @param {Schemas["RunView"]} run @param {Schemas["OutputsAnswer"]["outputs"]} outputs */
export const runState = (run, outputs) =>
  Object.entries(HOOKS).map(([name, title]) => {
    const found = outputs.find((one) => one.instance === name)?.outputs;
    const missing = `${title === "Before" ? "Not loaded" : "Not saved"}${run.finished_at ? "" : " yet"}`;
    return el(
      "div",
      { key: name },
      el("h3", {}, found ? `${title} (version ${found.version})` : title),
      found ? json(found.value) : el("p", { class: "quiet" }, missing),
    );
  });

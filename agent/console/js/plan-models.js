// The dbt models in the plan of a repair: those whose rows it replaces, and the choice of a full refresh.
import { nodeName } from "./dbt.js";
import { check } from "./dialogs.js";
import { el } from "./dom.js";
import { during, listed } from "./format.js";
import { lacks } from "./rights.js";

/** @typedef {import("./repair.js").Plan["models"][number]} Model */

const NAMED = 4; // ranges of days of one model

/** Return what the batches of some days do. @param {string} days @param {Model["removed_rows"]} removedRows */
function batchesOf(days, removedRows) {
  if (removedRows === "deleted") return `replaces the rows for ${days}`;
  if (removedRows === "kept") return `merges the rows for ${days}; deleted rows remain unless REPLACE_BATCHES is set`;
  return `rebuilds ${days}; deleted rows may remain`;
}

/** Return what a plan does with a model. @param {Model} model */
function actionOf({ action, days, refreshable, removed_rows }) {
  if (action === "refresh") return "rebuilds all rows";
  const dates = days.map(({ from, to }) => during([...new Set([from, to])]));
  if (action === "batches") return batchesOf(listed(dates, NAMED), removed_rows);
  return refreshable ? "stays out of date" : "stays out of date because it sets full_refresh: false or runs on dbt 2";
}

/** @param {Model} model */
const line = (model) =>
  el(
    "li",
    { key: `${model.project}/${model.job}/${model.id}/${model.action}` },
    el("span", {}, el("b", {}, nodeName(model.id).name), " ", el("span", { class: "quiet" }, model.job)),
    el("span", { class: model.action === "none" && "is-stale" }, actionOf(model)),
  );

/**
 * @param {Model[]} models @param {boolean} isChosen whether the plan is one with a full refresh
 * @param {(isChosen: boolean) => void} choose
 */
export function planModels(models, isChosen, choose) {
  if (!models.length) return null;
  const mendable = models.filter((model) => model.action === "none" && model.refreshable);
  const missing = lacks("user", ...mendable);
  const input = (/** @type {any} */ event) => choose(event.target.checked);
  return el(
    "div",
    { key: "models" },
    el("p", {}, el("b", {}, "Incremental models")),
    el("ul", { class: "list pairs choices", tabindex: 0, "aria-label": "Models" }, models.map(line)),
    (isChosen || mendable.length > 0) &&
      check(
        { checked: isChosen, disabled: Boolean(missing), on: { input } },
        el("b", {}, "Full refresh"),
        missing || "Rebuilds the out-of-date models. This drops any rows that are no longer in the sources.",
      ),
  );
}

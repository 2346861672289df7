// The dialog of a change of code: its diff, the days that keep the old code, and their repair.
import { get } from "./api.js";
import { showDialog } from "./dialogs.js";
import { el } from "./dom.js";
import { count, during, listed, sentence } from "./format.js";
import { repair } from "./repair.js";
import { guarded, lacksAll } from "./rights.js";
import { fullName } from "./states.js";
import { diffOf } from "./tabs.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {{project: string, namespace: string, job: string}} Job */

const RANGES_NAMED = 4;

/** @param {Schemas["CodeDiffAnswer"]} diff */
function differences({ parts, texts, left_out }) {
  if (!parts.length) return el("p", {}, "This version is identical to the current one.");
  return [
    el("p", {}, `Changed: ${parts.join(", ")}.`),
    Object.entries(texts).map(([title, text]) => diffOf(title, text)),
    left_out > 0 && el("p", { class: "quiet" }, `${left_out} more files and values differ.`),
  ];
}

/** @param {Schemas["JobCodesAnswer"]} record */
function oldDays({ old }) {
  if (!old.ticks) return el("p", {}, "All days were written by the current code.");
  const ranges = old.data.map((days) => during([days.from, days.to]));
  const verb = old.ticks === 1 ? "was" : "were";
  return el(
    "p",
    {},
    el("b", {}, `${count(old.ticks, old.unit)} ${verb} written by old code`),
    ranges.length > 0 && `: ${listed(ranges, RANGES_NAMED)}`,
  );
}

/**
 * Show the changes from a code of a job to the applied one.
 * @param {Job} job @param {Schemas["CodeStep"]} change
 */
export async function showCodeChange(job, change) {
  const path = `/projects/${encodeURIComponent(job.project)}/jobs/${encodeURIComponent(job.job)}`;
  /** @type {Schemas["JobCodesAnswer"]} */
  const record = await get(`${path}/codes`);
  const code = change.before === record.present ? change.after : change.before; // after a revert, the later one is old
  /** @type {Schemas["CodeDiffAnswer"] | Error} */
  const diff = await get(`${path}/code-diff`, { code: String(code) }).catch((error) => error);
  const title = `${fullName(job)}: from ${code ? `version ${code}` : "older code"} to version ${record.present}`;
  const restate = () => {
    box.close();
    const selection = { jobs: [`${job.project}/${job.job}`], old_code: true, stale: true };
    repair(`Rerun ${fullName(job)} with the current code`, selection);
  };
  const action = { type: "button", class: "first", disabled: !record.old.ticks, on: { click: restate } };
  const box = showDialog(
    { class: "wide", "aria-label": title },
    el("h2", {}, title),
    oldDays(record),
    el("div", { class: "code-diff" }, diff instanceof Error ? el("p", {}, sentence(diff.message)) : differences(diff)),
    el(
      "div",
      { class: "last" },
      el("button", { autofocus: true }, "Close"),
      el("button", guarded(lacksAll([job]), action), "Repair old days"),
    ),
  );
}

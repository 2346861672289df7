// The names and states of tables, as all screens show them.
import { query } from "./api.js";
import { el } from "./dom.js";
import { dataText, time, when } from "./format.js";
import { session } from "./session.js";
import { badge, fullName, jobPath } from "./states.js";

/** The state whose look a table's state has, its word, and what it means. @type {Record<string, string[]>} */
const STATES = {
  open: ["failed", "Missing data", "Some runs that write this table failed, were missed or are overdue."],
  blocked: ["blocked", "Blocked", "Data is missing because an upstream job or model failed or is late."],
  stale: ["stale", "Stale", "Some of this table's data is out of date and needs to be reloaded."],
  complete: ["success", "Complete", ""],
  empty: ["queued", "Empty", "No scheduled run has written this table yet."],
  unscheduled: [
    "disabled",
    "Unscheduled",
    "No scheduled job writes this table, so prime cannot track its completeness.",
  ],
  external: ["none", "External", "No job writes this table, so prime cannot track its completeness."],
};
/** Why a dbt model is out of date. @type {Record<string, string>} */
export const CAUSES = {
  late: "its source was loaded late, reloaded or rebuilt",
  old_code: "a macro or an upstream model changed",
  changed: "the SQL or materialization of this model or an upstream model changed",
  revision: "its job has a new revision",
  interrupted: "its first build or full refresh did not finish",
};
/** The usual materializations of dbt models. */
export const KINDS = ["view", "table", "incremental", "microbatch", "snapshot", "seed", "materialized_view"];
/** Whether a build writes only the new rows of a model, which can be none. @param {string | null} kind */
export const addsRows = (kind) => ["incremental", "microbatch", "snapshot"].includes(kind ?? "");
/** @typedef {{state: string, blocked?: boolean}} Stated */
/** The look, word and meaning of a table's state. @param {Stated} table */
export const tableState = (table) => STATES[table.blocked ? "blocked" : table.state];
/** @param {Stated} table */
export const tableBadge = (table) => badge(tableState(table)[0], tableState(table)[1]);
/** The result of a dbt model. @param {string} result */
export const resultWord = (result) =>
  result === "failed" ? el("b", { class: "is-failed" }, result) : result.replace("unknown", "not run");
/** @param {string} name */
export const tablePath = (name) => `/ui/table${query({ name, project: session.chosen })}`;

/** Leave out `sql://PROJECT/` if that is the chosen or the only project. @param {string} name */
export function shortName(name) {
  const start = `sql://${session.chosen || (session.projects.length === 1 ? session.projects[0] : "")}/`;
  return name.startsWith(start) ? name.slice(start.length) : name;
}
/** @param {string} name */
export function tableLink(name) {
  const [, prefix = "", own] = shortName(name).match(/^(sql:\/\/[^/]*\/)?(.*)$/s) ?? [];
  return el("a", { class: "name", href: tablePath(name), title: name }, el("span", { class: "prefix" }, prefix), own);
}

/** @param {string} key `project/job` */
export function jobOf(key) {
  const [project, job] = key.split("/");
  return { project, job, name: job };
}
/** @param {string} key `project/job` */
export const jobLink = (key) => el("a", { key, href: jobPath(jobOf(key)) }, fullName(jobOf(key)));

/** The first of some things, and how many follow. @param {Node[]} first @param {number} all */
export const firstOf = (first, all) => [
  first.map((one, place) => [place > 0 && ", ", one]),
  all > first.length && ` and ${all - first.length} more`,
];

/** Where data ends: its last day as in Days, or else a time. @param {string | null} day @param {string | null} until */
function dataEnd(day, until) {
  if (!until) return null;
  if (day) return time(until, dataText({ label: day }));
  return time(until, when(Date.parse(until)).replace(/^(?=\d\d:)/, "today "));
}
/** @param {import("./session.js").Schemas["TableView"]} table */
export const completeThrough = (table) => dataEnd(table.complete_day, table.complete_until ?? table.complete_through);
/** Since when a table lacks time that no run has covered. @param {{uncovered_day?: string | null}} table */
export const gapsSince = ({ uncovered_day }) => uncovered_day && `Gaps since ${dataText({ label: uncovered_day })}`;
/** @param {number | null} [rows] */
export const rowCount = (rows) => rows?.toLocaleString("en-GB") ?? "";

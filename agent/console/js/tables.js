// The list of tables: how complete each is, and which jobs write and read it.
import { getNewer } from "./api.js";
import { actionButton, el, sheet, thead } from "./dom.js";
import { groupLinks } from "./keys.js";
import { pagedList } from "./paged-list.js";
import { parameters } from "./session.js";
import { badge } from "./states.js";
import {
  KINDS,
  completeThrough,
  firstOf,
  gapsSince,
  jobLink,
  resultWord,
  rowCount,
  tableBadge,
  tableLink,
} from "./table-names.js";

/** @typedef {import("./session.js").Schemas["TablesAnswer"]} Answer */

const NAMED = 2; // jobs in a cell
const HEADS = ["State", "Table", "Complete through", "Rows", "Written", "Written by", "Read by"];
/** What the columns of numbers mean. @type {Record<string, string>} */
const NUMBERS = { Rows: "Total rows, if dbt counted them", Written: "Rows written by the last run" };

/** @param {string[]} keys @param {Answer["tables"][number]["grouped_writers"]} groups */
const jobs = (keys, groups) =>
  groupLinks(groups, keys.length, NAMED) ?? firstOf(keys.slice(0, NAMED).map(jobLink), keys.length);
/** @param {string} kind @param {string} label @param {import("./dom.js").Child} content */
const cell = (kind, label, content) => el("td", { class: kind, "data-label": label }, content);
/** @param {Answer["tables"][number]} table */
const line = (table) =>
  el(
    "tr",
    { key: table.name },
    el("td", { class: "status" }, table.outdated ? badge("stale", "Out of date") : tableBadge(table)),
    el(
      "td",
      { class: "what" },
      tableLink(table.name),
      table.kind && el("span", { class: "quiet small kind" }, " ", table.kind),
      (table.result === "failed" || table.result === "skipped") &&
        el("div", { class: "quiet small" }, "Model ", resultWord(table.result)),
      table.uncovered_day && el("div", { class: "is-uncovered small" }, gapsSince(table)),
      table.matched_columns.length > 0 && el("div", { class: "quiet small" }, table.matched_columns.join(", ")),
    ),
    cell("through", "Complete through", completeThrough(table)),
    cell("right", "Rows", rowCount(table.total_rows)),
    cell("right", "Written", rowCount(table.rows)),
    cell("soft", "Written by", jobs(table.writers, table.grouped_writers)),
    cell("soft", "Read by", jobs(table.readers, table.grouped_readers)),
  );

/** @param {string} text */
const head = (text) => el("th", { scope: "col", class: text in NUMBERS && "right", "data-hint": NUMBERS[text] }, text);
/** Return the tables in groups, by their first writers. @param {Answer["tables"]} all */
function byJob(all) {
  /** @param {Answer["tables"][number]} table */
  const writerOf = ({ writers, grouped_writers: [first] }) =>
    first ? `${first.project}/${first.job}` : (writers[0] ?? "");
  return [...Map.groupBy(all, writerOf)].map(([key, own]) => {
    const title = el("th", { scope: "rowgroup", colspan: HEADS.length }, key ? jobLink(key) : "External tables");
    return el("tbody", { key }, el("tr", { class: "of-job" }, title), own.map(line));
  });
}

/** @returns {import("./session.js").Screen} */
export default function tables() {
  /** @type {Answer | null} */
  let answer = null;
  const list = pagedList(
    "Table",
    (wanted) => getNewer("/tables", { ...wanted, kind: parameters().get("kind"), by: parameters().get("by") }),
    (found) => (answer = found),
  );

  const isGrouped = () => parameters().get("by") === "job";
  function ownFilters() {
    const kind = parameters().get("kind") ?? "";
    const kinds = new Set(["", ...KINDS, kind, ...(answer?.tables.map((table) => table.kind ?? "") ?? [])]);
    const click = () => list.filter({ by: isGrouped() ? null : "job" });
    return [
      actionButton("Group by job", click, { class: "chip", "aria-pressed": String(isGrouped()) }),
      el(
        "select",
        { key: "kind", "aria-label": "Type", on: { change: (event) => list.filter({ kind: event.target.value }) } },
        [...kinds].map((value) => el("option", { value, selected: value === kind }, value || "All types")),
      ),
    ];
  }
  function nothing() {
    if (parameters().has("only_problems")) return "These tables have no missing or stale data.";
    if (["search", "namespace", "kind"].some((name) => parameters().has(name))) return "No tables match.";
    const [reads, writes] = ["reads", "writes"].map((key) => el("code", {}, key));
    return [
      "No tables yet. prime detects the tables in SQL queries; other jobs declare them with ",
      reads,
      " and ",
      writes,
      ".",
    ];
  }

  return {
    title: () => "Tables",
    read: list.read,
    view() {
      const title = el("h1", {}, "Tables");
      if (!answer)
        return sheet(title, el("p", { class: "soft" }, "This view will be available once all agents are upgraded."));
      return sheet(
        title,
        list.filters(ownFilters()),
        answer.tables.length
          ? el(
              "table",
              { class: "tables", "aria-label": "Tables" },
              thead(HEADS.map(head)),
              isGrouped() ? byJob(answer.tables) : el("tbody", {}, answer.tables.map(line)),
            )
          : el("div", { class: "empty" }, nothing()),
        list.pages(answer.next_cursor),
      );
    },
    close: list.close,
  };
}

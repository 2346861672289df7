// The list of tables: how complete each is, and which jobs write and read it.
import { getNewer } from "./api.js";
import { el, thead } from "./dom.js";
import { pagedList } from "./paged-list.js";
import { parameters } from "./session.js";
import { completeThrough, firstOf, jobLink, resultWord, rowCount, tableBadge, tableLink } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["TablesAnswer"]} Answer */

const NAMED = 2; // jobs in a cell

/** @param {string[]} keys */
const jobs = (keys) => firstOf(keys.slice(0, NAMED).map(jobLink), keys.length);
/** @param {string} kind @param {string} label @param {import("./dom.js").Child} content */
const cell = (kind, label, content) => el("td", { class: kind, "data-label": label }, content);
/** @param {Answer["tables"][number]} table */
const line = (table) =>
  el(
    "tr",
    { key: table.name },
    el("td", { class: "status" }, tableBadge(table.state)),
    el(
      "td",
      { class: "what" },
      tableLink(table.name),
      (table.result === "failed" || table.result === "skipped") &&
        el("div", { class: "quiet small" }, "Model ", resultWord(table.result)),
      table.matched_columns?.length > 0 && el("div", { class: "quiet small" }, table.matched_columns.join(", ")),
    ),
    cell("through", "Complete through", completeThrough(table)),
    cell("right", "Rows", rowCount(table.rows)),
    cell("soft", "Written by", jobs(table.writers)),
    cell("soft", "Read by", jobs(table.readers)),
  );

/** @returns {import("./session.js").Screen} */
export default function tables() {
  /** @type {Answer | null} */
  let answer = null;
  const list = pagedList(
    "Table",
    (wanted) => getNewer("/tables", wanted),
    (found) => (answer = found),
  );

  function nothing() {
    if (parameters().has("only_problems")) return "No data of these tables is missing or stale.";
    if (parameters().has("search") || parameters().has("namespace")) return "No tables match.";
    const [reads, writes] = ["reads", "writes"].map((key) => el("code", {}, key));
    return [
      "No job has a table yet. SQL jobs have those of their queries; others name them in ",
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
        return el("div", { class: "sheet" }, title, el("p", { class: "soft" }, "This view needs upgraded agents."));
      const heads = ["State", "Table", "Complete through", "Rows", "Written by", "Read by"];
      const head = (/** @type {string} */ text) => el("th", { scope: "col", class: text === "Rows" && "right" }, text);
      return el(
        "div",
        { class: "sheet" },
        title,
        list.filters(),
        answer.tables.length
          ? el(
              "table",
              { class: "tables", "aria-label": "Tables" },
              thead(heads.map(head)),
              el("tbody", {}, answer.tables.map(line)),
            )
          : el("div", { class: "empty" }, nothing()),
        list.pages(answer.next_cursor),
      );
    },
    close: list.close,
  };
}

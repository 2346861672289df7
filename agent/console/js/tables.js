// The list of tables: how complete each is, and which jobs write and read it.
import { get, getNewer } from "./api.js";
import { el } from "./dom.js";
import { parameters, remember, session } from "./session.js";
import { completeThrough, firstOf, jobLink, rowCount, tableBadge, tableLink } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["TablesAnswer"]} Answer */

const PAGE = 100;
const NAMED = 2; // jobs in a cell
const TYPING = 200; // milliseconds without a key before the agent is asked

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
    el("td", { class: "what" }, tableLink(table.name)),
    cell("through", "Complete through", completeThrough(table)),
    cell("right", "Rows", rowCount(table.rows)),
    cell("soft", "Written by", jobs(table.writers)),
    cell("soft", "Read by", jobs(table.readers)),
  );
/** @param {string} text @param {(() => void) | false} click */
const button = (text, click) =>
  el("button", { key: text, type: "button", disabled: !click, on: { click: click || (() => {}) } }, text);

/** @returns {import("./session.js").Screen} */
export default function tables() {
  /** @type {Answer | null} */
  let answer = null;
  /** @type {string[]} */
  let namespaces = [];
  let [asked, typing] = [0, 0];
  /** The cursors of the pages that led to this one. @type {string[]} */
  let before = [];

  async function read() {
    const mine = (asked += 1);
    const names = ["namespace", "search", "only_problems", "cursor"];
    const given = Object.fromEntries(names.map((name) => [name, parameters().get(name)]));
    const found = await Promise.all([
      getNewer("/tables", { ...given, project: session.project, limit: PAGE }),
      get("/jobs", { project: session.project, limit: 1 }),
    ]);
    if (mine === asked) [answer, namespaces] = [found[0], found[1].namespaces];
  }
  /** @param {Record<string, string | null>} changes @param {number} [pause] */
  function change(changes, pause = 0) {
    if (!("cursor" in changes)) [changes.cursor, before] = [null, []];
    remember(changes);
    clearTimeout(typing);
    typing = setTimeout(() => read().then(session.redraw, session.refresh), pause);
  }

  function filters() {
    const given = parameters();
    const only = given.has("only_problems");
    return el(
      "form",
      { class: "filters", role: "search", "aria-label": "Tables", on: { submit: (event) => event.preventDefault() } },
      el("input", {
        type: "search",
        value: given.get("search"),
        "aria-label": "Table",
        placeholder: "Part of a table's name",
        autocomplete: "off",
        spellcheck: "false",
        on: { input: (event) => change({ search: event.target.value.trim() }, TYPING) },
      }),
      namespaces.length > 1 &&
        el(
          "select",
          { "aria-label": "Namespace", on: { change: (event) => change({ namespace: event.target.value }) } },
          ["", ...namespaces].map((value) =>
            el("option", { value, selected: value === given.get("namespace") }, value || "All namespaces"),
          ),
        ),
      el(
        "button",
        {
          type: "button",
          class: "chip",
          "aria-pressed": String(only),
          on: { click: () => change({ only_problems: only ? null : "true" }) },
        },
        "Only missing or stale",
      ),
    );
  }
  /** @param {string | null} next */
  function pages(next) {
    const cursor = parameters().get("cursor");
    const forward = () => {
      before.push(cursor ?? "");
      change({ cursor: next });
      scrollTo(0, 0);
    };
    return (
      (cursor || next) &&
      el(
        "div",
        { class: "row" },
        button("Previous tables", cursor !== null && (() => change({ cursor: before.pop() ?? null }))),
        button("Next tables", next !== null && forward),
      )
    );
  }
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
    read,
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
        filters(),
        answer.tables.length
          ? el(
              "table",
              { class: "tables", "aria-label": "Tables" },
              el("thead", {}, el("tr", {}, heads.map(head))),
              el("tbody", {}, answer.tables.map(line)),
            )
          : el("div", { class: "empty" }, nothing()),
        pages(answer.next_cursor),
      );
    },
    close: () => clearTimeout(typing),
  };
}

// The dialog with the compiled SQL of a dbt model or test.
import { showDialog } from "./dialogs.js";
import { el } from "./dom.js";
import { sentence } from "./format.js";
import { highlighted } from "./highlight.js";
import { runPath } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */

/** @param {string} name of the model or test @param {Promise<Schemas["TableSqlView"]>} request */
export async function showCompiled(name, request) {
  /** @type {Schemas["TableSqlView"] | Error} */
  const found = await request.catch((error) => error);
  const title = `Compiled SQL for ${name}`;
  /** @param {import("./highlight.js").Piece[]} pieces @param {number} place */
  const line = (pieces, place) => {
    const parts = pieces.map(({ kind, text }) => (kind ? el("span", { class: kind }, text) : text));
    return el("div", { "data-line": place + 1 }, el("span", {}, parts));
  };
  /** @param {Schemas["TableSqlView"]} compiled */
  const content = ({ sql, run, cut }) => [
    el(
      "p",
      { class: "quiet" },
      "From run ",
      el("a", { href: runPath(run), on: { click: () => box.close() } }, run.slice(0, 8)),
      cut && ", truncated to 64 KiB",
    ),
    el(
      "div",
      { class: "log" },
      el("div", { class: "code", tabindex: 0, role: "group", "aria-label": "SQL" }, highlighted(sql, "sql").map(line)),
    ),
  ];
  const box = showDialog(
    { class: "sql", "aria-label": title },
    el("h2", {}, title),
    found instanceof Error ? el("p", {}, sentence(found.message)) : content(found),
    el("div", { class: "last" }, el("button", { autofocus: true }, "Close")),
  );
}

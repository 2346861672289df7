// The search field of the header: jobs, tables and columns by name, runs by the beginning of their id.
import { get, getGrouped, getNewer } from "./api.js";
import { at, draw, el } from "./dom.js";
import { tickText } from "./format.js";
import { session } from "./session.js";
import { icon, jobPath, runPath, shownState } from "./states.js";
import { shortName, tablePath, tableState } from "./table-names.js";

const field = at("find");
const results = at("found");
const RUN = /^[0-9a-z]{4,16}$/;
let chosen = 0;
let asked = 0;
/** The search for the text in the field. */
let looking = Promise.resolve();

async function look() {
  const mine = (asked += 1);
  const wanted = field.value.trim();
  if (!wanted) return show([], "");
  await new Promise((done) => setTimeout(done, 120));
  if (mine !== asked) return;
  const [jobs, tables, runs] = await Promise.allSettled([
    getGrouped("/jobs", { q: wanted, limit: 8, project: session.project, sort: "name" }),
    getNewer("/tables", { search: wanted.slice(0, 200), limit: 6, project: session.project }),
    RUN.test(wanted.toLowerCase()) ? get("/runs", { id: wanted }) : null,
  ]);
  if (mine !== asked) return;
  if (jobs.status === "rejected") return show([], `Search failed: ${jobs.reason.message}`);
  const found = jobs.value.jobs.map((/** @type {any} */ job) => ({
    state: job.state,
    name: job.name,
    kind: session.projects.length > 1 ? job.project : "job",
    href: jobPath(job),
  }));
  if (tables.status === "rejected") return show(found, `Table search failed: ${tables.reason.message}`);
  for (const table of tables.value?.tables ?? []) {
    const { name, matched_columns: [column] = [] } = table;
    const [shown, kind] = column ? [`${shortName(name)}.${column}`, "column"] : [shortName(name), "table"];
    found.push({ state: tableState(table)[0], name: shown, kind, href: tablePath(name) });
  }
  if (runs.status === "rejected") return show(found, `Run search failed: ${runs.reason.message}`);
  for (const run of runs.value?.runs ?? []) {
    const name = `${run.job}, ${tickText(run)}`;
    found.push({ state: shownState(run), name, kind: "run", href: runPath(run.id) });
  }
  show(found, `No jobs, tables or runs match “${wanted}”${session.project ? ` in project ${session.project}` : ""}.`);
}
/**
 * @param {{state: string, name: string, kind: string, href: string}[]} found
 * @param {string} otherwise the text if nothing was found; "" closes the list
 */
function show(found, otherwise) {
  results.hidden = !otherwise;
  field.setAttribute("aria-expanded", String(Boolean(otherwise)));
  draw(
    results,
    found.length
      ? found.map((one, index) =>
          el(
            "li",
            { role: "option", id: `found-${index}`, "data-href": one.href },
            icon(one.state),
            el("span", {}, one.name),
            el("span", { class: "quiet small" }, one.kind),
          ),
        )
      : el("li", { class: "none" }, otherwise),
  );
  point(0);
}
/** @param {number} index */
function point(index) {
  const lines = [...results.querySelectorAll("[role=option]")];
  if (!lines.length) return field.removeAttribute("aria-activedescendant");
  chosen = (index + lines.length) % lines.length;
  lines.forEach((line, place) => line.setAttribute("aria-selected", String(place === chosen)));
  field.setAttribute("aria-activedescendant", lines[chosen].id);
}
/** @param {any} line */
function open(line) {
  const href = line?.dataset.href;
  if (!href) return;
  field.value = "";
  field.blur();
  session.go(href);
}
for (const type of ["input", "focus"])
  field.addEventListener(type, () => {
    looking = look();
  });
field.addEventListener("blur", () => {
  asked += 1;
  show([], "");
});
results.addEventListener("mousedown", (/** @type {Event} */ event) => event.preventDefault()); // keeps the focus
results.addEventListener("click", (/** @type {any} */ event) => open(event.target.closest("li")));
field.addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
  if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    event.preventDefault();
    point(chosen + (event.key === "ArrowDown" ? 1 : -1));
  }
  if (event.key === "Enter") {
    const mine = asked; // the hits that are shown may be those of an earlier text
    looking.then(() => mine === asked && open(results.querySelectorAll("[role=option]")[chosen]));
  }
  if (event.key === "Escape") {
    field.value = "";
    field.blur();
  }
});

// One table: how complete it is, its lineage, its content, and the newest ticks of its writers.
import { get, query } from "./api.js";
import { actionButton, crown, el, linkButton, titledSection } from "./dom.js";
import { count, withCommands } from "./format.js";
import { groupLinks } from "./keys.js";
import { refreshButton } from "./outdated.js";
import { repair } from "./repair.js";
import { guardedButton, lacksAll, may } from "./rights.js";
import { parameters, session } from "./session.js";
import { LETTERS, stageView } from "./stage.js";
import { badge, fullName, fullyNamed } from "./states.js";
import { build, oldCode, showSql, tableContent } from "./table-model.js";
import {
  CAUSES,
  addsRows,
  completeThrough,
  firstOf,
  gapsSince,
  jobOf,
  resultWord,
  rowCount,
  shortName,
  tableBadge,
  tableLink,
  tablePath,
  tableState,
} from "./table-names.js";
import { tickChart, tickList } from "./table-ticks.js";

/** @typedef {import("./session.js").Schemas["TableAnswer"]} Table */

const NAMED = 5; // jobs in a line
const LISTED = 500; // names of neighbours

/** The boxes and arrows of a table's lineage. @param {Table} table @param {boolean} whole or only its neighbours */
function lineageOf(table, whole) {
  const { tables, edges } = (whole && table.lineage) || {
    tables: [table, ...[...table.above, ...table.below].map((one) => ({ ...one, name: one.table }))],
    edges: [
      ...table.above.map((one) => ({ from: one.table, to: table.name, job: one.job })),
      ...table.below.map((one) => ({ from: table.name, to: one.table, job: one.job })),
    ],
  };
  const writers = new Map(edges.map((edge) => [edge.to, `\nWritten by ${fullName(jobOf(edge.job))}`]));
  const boxes = [...new Map(tables.map((one) => [one.name, tableState(one)]))].map(([name, [look, told]]) => {
    const own = name.replace(/^sql:\/\/[^/]*\//, "");
    const end = own.replace(/^.*[/:](?=.)/, "…");
    const isFile = /\/\/.*\//.test(own); // its end after a dot says nothing
    const short = [own, end].find((one) => one.length <= LETTERS) ?? (isFile ? end : end.replace(/^.*\./, ""));
    return { id: name, lane: "", name: short, title: name + (writers.get(name) ?? ""), state: look, told };
  });
  return { boxes, edges: edges.map((edge) => ({ on: edge.from, job: edge.to, inferred: false })) };
}

const isNarrow = () => innerWidth < 700;
/** All neighbours, if they do not fit into the picture. @param {string} word @param {string[]} names */
const allOf = (word, names) =>
  names.length > (isNarrow() ? 0 : 2 * NAMED) &&
  el(
    "details",
    { key: word },
    el("summary", {}, count(names.length, `${word} table`)),
    el("p", { class: "choices" }, firstOf(names.slice(0, LISTED).map(tableLink), names.length)),
  );

/** @returns {import("./session.js").Screen} */
export default function table() {
  const name = parameters().get("name") ?? "";
  /** @type {Table} */
  let found;
  let whole = true;
  const stage = stageView("Lineage", (id) => id !== found.name && session.go(tablePath(id)), true);
  const content = tableContent();
  /** @param {string[]} keys */
  const jobsOf = (keys) =>
    found.jobs.filter((one) => keys.includes(one.job)).map((one) => ({ ...one, ...jobOf(one.job) }));
  /** @param {string} label @param {string[]} keys @param {typeof found.grouped_writers} [groups] */
  const jobFact = (label, keys, groups) =>
    keys.length > 0 &&
    el(
      "li",
      { key: label },
      label,
      groupLinks(groups, keys.length) ??
        firstOf(
          jobsOf(keys)
            .slice(0, NAMED)
            .map((one) => el("span", {}, fullyNamed(one))),
          keys.length,
        ),
    );

  function repairButton() {
    const troubled = jobsOf(found.causes).filter((one) => ["open", "stale"].includes(one.state));
    const jobs = troubled.filter((one) => may("operator", one)).map((one) => `${one.project}/${one.job}`);
    const isOfSource = jobs.some((key) => !found.writers.includes(key)); // then its build must run again
    // The list of causes is cut, so it may lack some of a family's keys.
    for (const one of found.grouped_causes) if (may("operator", one)) jobs.push(`${one.project}/${one.job}`);
    const click = () =>
      repair(`Repair ${shortName(found.name)}`, { jobs, stale: found.state === "stale" || isOfSource });
    return troubled.length > 0 && guardedButton(lacksAll(troubled), "Repair", click, { class: "first" });
  }
  function buttons() {
    const { model, state } = found;
    const lacksData = ["open", "stale"].includes(state);
    if (!model) return lacksData && repairButton();
    return [
      model.builds.some((one) => one.result !== "skipped") &&
        !model.id.startsWith("seed.") &&
        actionButton("Compiled SQL", () => showSql(found), { key: "sql" }),
      guardedButton(lacksAll(jobsOf([model.job])), "Build", () => build(found, model), { key: "build" }),
      found.outdated && state === "stale" ? jobsOf([model.job]).map(refreshButton) : lacksData && repairButton(),
    ];
  }
  function lineageHead() {
    const [all, near] = [true, false].map((one) => lineageOf(found, one).boxes.length);
    const click = () => {
      whole = !whole;
      session.redraw();
    };
    return el(
      "div",
      { class: "head" },
      el("h2", {}, "Lineage"),
      el("span", { class: "quiet" }, found.lineage?.cut && "the nearest ", count(all, "table")),
      all > near && linkButton(whole ? "Direct dependencies only" : "Show all", click),
      all > 2 * NAMED && stage.sizes(),
    );
  }
  function head() {
    const [through, { model, rows }] = [completeThrough(found), found];
    const failed = model?.failed_tests.length ?? 0;
    const missing = model && found.ticks.find((tick) => ["missing", "blocked"].includes(tick.cell));
    const error = missing?.exception || missing?.output;
    const outdated = found.outdated && `This model is out of date: ${CAUSES[found.outdated]}.`;
    const why = error || outdated || tableState(found)[2];
    const owners = [...new Set(jobsOf(found.writers).map((one) => one.owner))].join(", ");
    return crown(
      [el("a", { href: `/ui/tables${query({ project: session.chosen })}` }, "Tables"), found.name],
      [el("h1", {}, shortName(found.name)), outdated && !error ? badge("stale", "Out of date") : tableBadge(found)],
      [
        found.description && el("p", { class: "prose" }, found.description),
        why && el("p", { class: `prose ${error && !found.blocked ? "is-failed" : "soft"}` }, withCommands(why)),
        model?.old_code && oldCode(found, model),
        found.uncovered_day &&
          el(
            "p",
            { class: "prose is-uncovered" },
            `${gapsSince(found)}: no run covered some periods of this table or its inputs. `,
            el("a", { href: `/ui/${query({ project: session.chosen })}` }, "Show the gaps"),
          ),
        el(
          "ul",
          { class: "facts" },
          through && el("li", { key: "through" }, "Complete through ", el("b", {}, through)),
          found.kind && el("li", { key: "kind" }, "Materialized as ", el("b", {}, found.kind)),
          typeof found.total_rows === "number" &&
            el("li", { key: "size" }, el("b", {}, count(found.total_rows, "row"))),
          rows !== null &&
            el(
              "li",
              { key: "rows" },
              el("b", {}, rowCount(rows)),
              ` row${rows === 1 ? "" : "s"} written by its last ${model ? "build" : "successful run"}`,
            ),
          jobFact("Written by ", found.writers, found.grouped_writers),
          found.grouped_causes.length
            ? jobFact("Held back by ", found.causes, found.grouped_causes)
            : jobFact(
                "Missing data from ",
                found.causes.filter((key) => !found.writers.includes(key)),
              ),
          jobFact("Read by ", found.readers, found.grouped_readers),
          owners && el("li", { key: "owner" }, "Owner ", owners),
          model && el("li", { key: "model" }, "Model ", el("b", {}, model.id), ": ", resultWord(model.result)),
          failed > 0 && el("li", { key: "tests", class: "is-failed" }, count(failed, "failed test")),
        ),
      ],
      el("div", { class: "row" }, buttons()),
    );
  }

  return {
    title: () => shortName(name),
    async read() {
      found = await get("/table", { name, project: session.project, lineage: true });
      for (const tick of found.ticks) {
        if (tick.asking && tick.cell === "running") tick.cell = "approval";
        if (tick.blocked) tick.cell = "blocked";
      }
    },
    view: () =>
      el(
        "div",
        { class: "sheet airy" },
        head(),
        el(
          "section",
          { key: "lineage", class: "lineage" },
          lineageHead(),
          stage.node,
          allOf("upstream", found.upstream),
          allOf("downstream", found.downstream),
        ),
        content(found),
        [...Map.groupBy(found.ticks, (tick) => tick.job)].map(([key, ticks]) =>
          titledSection(
            { title: `Recent runs of ${fullName(jobOf(key))}`, key },
            !found.model?.builds?.length && tickChart(ticks),
            tickList(ticks, addsRows(found.kind)),
          ),
        ),
      ),
    drawn() {
      const { boxes, edges } = lineageOf(found, whole);
      stage.show(boxes, edges, found.name, null, true);
    },
    close: stage.close,
  };
}

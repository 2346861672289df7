// One table: how complete it is, its lineage, and the newest ticks of its writers.
import { get, query } from "./api.js";
import { crown, el } from "./dom.js";
import { count } from "./format.js";
import { repair } from "./repair.js";
import { guarded, lacksAll, may } from "./rights.js";
import { parameters, session } from "./session.js";
import { LETTERS, stageView } from "./stage.js";
import { fullName, fullyNamed, jobPath, word } from "./states.js";
import {
  STATES,
  completeThrough,
  firstOf,
  jobOf,
  rowCount,
  shortName,
  tableBadge,
  tableLink,
  tablePath,
} from "./table-names.js";
import { tickChart, tickList } from "./table-ticks.js";

/** @typedef {import("./session.js").Schemas["TableAnswer"]} Table */
/** @typedef {import("./stage.js").Box & {href: string | null}} Box */

const DRAWN = 10; // tables or jobs in a column of the lineage
const NAMED = 5; // jobs in a line
const LISTED = 500; // names of neighbours
const HERE = "here";

/**
 * The boxes and arrows around a table. What is both above and below it has two boxes.
 * @param {Table} table @param {Map<string, string>} states of its jobs; others have that of their data
 */
function lineageOf(table, states) {
  /** @type {Map<string, Box>} */
  const boxes = new Map();
  /** @type {import("./layout.js").Edge[]} */
  const edges = [];
  /** @param {string} id @param {string} name @param {string} state @param {string | null} href */
  const addTable = (id, name, state, href) => {
    const [look, told] = STATES[state];
    const own = name.replace(/^sql:\/\/[^/]*\//, "");
    const end = own.replace(/^.*[/:](?=.)/, "…");
    const isFile = /\/\/.*\//.test(own); // its end after a dot says nothing
    const short = [own, end].find((one) => one.length <= LETTERS) ?? (isFile ? end : end.replace(/^.*\./, "…"));
    boxes.set(id, { id, lane: "", name: short, title: name, state: look, told, href });
  };
  addTable(HERE, table.name, table.state, null);
  for (const side of /** @type {const} */ (["above", "below"])) {
    /** @param {string} near @param {string} far */
    const link = (near, far) =>
      edges.push({ inferred: false, ...(side === "above" ? { job: near, on: far } : { job: far, on: near }) });
    const names = [...new Set(table[side].map((one) => one.table))].slice(0, DRAWN);
    const links = table[side].filter((one) => names.includes(one.table));
    const keys = new Set([...links.map((one) => one.job), ...(side === "above" ? table.writers : table.readers)]);
    const jobs = [...keys].flatMap((key) => table.jobs.find((one) => one.job === key) ?? []).slice(0, DRAWN);
    for (const { job: key, namespace, state } of jobs) {
      const [id, job] = [`${side} job ${key}`, { ...jobOf(key), namespace }];
      const href = may("viewer", job) ? jobPath(job) : null;
      const title = `Job ${key}${href ? "" : " of another team"}`;
      const own = states.get(key);
      const [look, told] = own ? [own, word(own)] : STATES[state];
      boxes.set(id, { id, lane: "", name: fullName(job), title, state: look, told, href, round: true });
      link(HERE, id);
    }
    for (const one of links.filter((each) => boxes.has(`${side} job ${each.job}`))) {
      addTable(`${side} table ${one.table}`, one.table, one.state, tablePath(one.table));
      link(`${side} job ${one.job}`, `${side} table ${one.table}`);
    }
  }
  return { boxes, edges };
}

/** Return the states of the drawn jobs that the user may read, as all screens have them. @param {Table} table */
async function jobStates(table) {
  const keys = [...lineageOf(table, new Map()).boxes.values()]
    .filter((box) => box.round)
    .map((box) => box.id.split(" ")[2]);
  const names = keys.map((key) => jobOf(key).job).join();
  /** @type {import("./session.js").Schemas["JobStateView"][]} */
  const jobs = names ? (await get("/jobs", { names, limit: 1000 })).jobs : [];
  return new Map(jobs.map((job) => [`${job.project}/${job.name}`, job.state]));
}

/** All neighbours, if some are not drawn. @param {string} word @param {string[]} names @param {number} drawn */
const allOf = (word, names, drawn) =>
  names.length > drawn &&
  el(
    "details",
    { key: word },
    el("summary", {}, count(names.length, `${word} table`), el("span", { class: "quiet" }, ` (${drawn} are drawn)`)),
    el("p", { class: "choices" }, firstOf(names.slice(0, LISTED).map(tableLink), names.length)),
  );

/** @returns {import("./session.js").Screen} */
export default function table() {
  const name = parameters().get("name") ?? "";
  /** @type {Table} */
  let found;
  /** @type {ReturnType<typeof lineageOf>} */
  let lineage;
  const stage = stageView("Lineage", open, true);
  /** @param {string} id */
  function open(id) {
    const href = lineage.boxes.get(id)?.href;
    if (href) session.go(href);
  }
  /** @param {string[]} keys */
  const jobsOf = (keys) =>
    found.jobs.filter((one) => keys.includes(one.job)).map((one) => ({ ...one, ...jobOf(one.job) }));
  /** @param {string} label @param {string[]} keys */
  const jobFact = (label, keys) =>
    keys.length > 0 &&
    el(
      "li",
      { key: label },
      label,
      firstOf(
        jobsOf(keys)
          .slice(0, NAMED)
          .map((one) => el("span", {}, fullyNamed(one))),
        keys.length,
      ),
    );

  function repairButton() {
    const troubled = jobsOf(found.writers).filter((one) => ["open", "stale"].includes(one.state));
    const jobs = troubled.filter((one) => may("operator", one)).map((one) => `${one.project}/${one.job}`);
    const click = () => repair(`Repair ${shortName(found.name)}`, { jobs, stale: found.state === "stale" });
    return (
      troubled.length > 0 &&
      el("button", guarded(lacksAll(troubled), { type: "button", class: "first", on: { click } }), "Repair")
    );
  }
  function head() {
    const [through, { model, rows }] = [completeThrough(found), found];
    const owners = [...new Set(jobsOf(found.writers).map((one) => one.owner))].join(", ");
    return crown(
      [el("a", { href: `/ui/tables${query({ project: session.chosen })}` }, "Tables"), found.name],
      [el("h1", {}, shortName(found.name)), tableBadge(found.state)],
      [
        STATES[found.state][2] && el("p", { class: "soft" }, STATES[found.state][2]),
        el(
          "ul",
          { class: "facts" },
          through && el("li", { key: "through" }, "Complete through ", el("b", {}, through)),
          rows !== null &&
            el(
              "li",
              { key: "rows" },
              el("b", {}, rowCount(rows)),
              ` row${rows === 1 ? "" : "s"} in its last tick with data`,
            ),
          jobFact("Written by ", found.writers),
          jobFact("Read by ", found.readers),
          owners && el("li", { key: "owner" }, "Owner ", owners),
          model && el("li", { key: "model" }, "Model ", el("b", {}, model.id), `: ${model.result}`),
          model?.failed_tests.map((test) => el("li", { key: test, class: "is-failed" }, `Failed test ${test}`)),
        ),
      ],
      el("div", { class: "row" }, repairButton()),
    );
  }
  /** @param {string} side */
  const drawn = (side) => [...lineage.boxes.keys()].filter((id) => id.startsWith(`${side} table `)).length;

  return {
    title: () => shortName(name),
    async read() {
      const answer = await get("/table", { name, project: session.project });
      [found, lineage] = [answer, lineageOf(answer, await jobStates(answer))];
    },
    view: () =>
      el(
        "div",
        { class: "sheet airy" },
        head(),
        el(
          "section",
          { key: "lineage", class: "lineage" },
          el("div", { class: "head" }, el("h2", {}, "Lineage"), el("span", { class: "quiet" }, "Round boxes are jobs")),
          stage.node,
          allOf("upstream", found.upstream, drawn("above")),
          allOf("downstream", found.downstream, drawn("below")),
        ),
        [...Map.groupBy(found.ticks, (tick) => tick.job)].map(([key, ticks]) =>
          el(
            "section",
            { key },
            el("div", { class: "head" }, el("h2", {}, `Last ticks of ${fullName(jobOf(key))}`)),
            tickChart(ticks),
            tickList(ticks),
          ),
        ),
      ),
    drawn: () => stage.show([...lineage.boxes.values()], lineage.edges, HERE, null, true),
    close: stage.close,
  };
}

// A partitioned job: its problems, its keys by day, the dates of its keys, and its code.
import { Problem, get, getGrouped, part, query } from "./api.js";
import { codeView } from "./code.js";
import days from "./days.js";
import { crown, el, sheet, titledSection } from "./dom.js";
import { count } from "./format.js";
import job, { around, facts, lastWeek, operatorButton, source, toggle } from "./job.js";
import { keyLink, keySummary } from "./keys.js";
import { problemLines, readProblems, staleLines } from "./problems.js";
import { backfill } from "./repair.js";
import { runNow } from "./run-now.js";
import { switchedOff } from "./schedule.js";
import { badge, jobName, projectMark } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {import("./session.js").Screen} Screen */

/** Jobs and families share their addresses. @param {string} project @param {string} name @returns {Screen} */
export default function jobOrFamily(project, name) {
  /** @type {Screen} */
  const screen = {
    title: () => name,
    view: () => [],
    async read() {
      const { jobs } = await getGrouped("/jobs", { project, job: name });
      await Object.assign(screen, (jobs[0]?.keys ? family : job)(project, name)).read();
    },
  };
  return screen;
}

/** @param {string} project @param {string} name @returns {Screen} */
function family(project, name) {
  const base = `/projects/${part(project)}`;
  const path = `${base}/jobs/${part(name)}`;
  const grid = days({ project, family: name });
  const code = codeView(() => path);
  /** @type {Awaited<ReturnType<typeof readAll>>} */
  let data;

  async function readAll() {
    const [{ jobs }, { families }, detail, graph, problems] = await Promise.all([
      getGrouped("/jobs", { project, job: name }),
      get(`${base}/partitions`),
      get(path),
      getGrouped(`${base}/graph`, { job: name, depth: 1 }),
      readProblems({ project, jobs: name }),
      grid.read(),
    ]);
    const set = /** @type {Schemas["FamilyView"][]} */ (families).find((one) => one.name === name);
    if (!set || !jobs[0])
      throw new Problem(404, { detail: `${name} is no longer a partitioned job. Reload the page.` });
    const member = jobs[0].schedule?.job;
    const record = member && (await get(`${base}/jobs/${part(member)}/record`, { limit: 1 }));
    return { row: /** @type {Schemas["JobStateView"]} */ (jobs[0]), set, detail, graph, problems, record };
  }
  function buttons() {
    const { row, set, detail, graph, record } = data;
    const week = lastWeek(record);
    const run = () =>
      runNow(
        detail,
        row,
        record?.ranges[0]?.data?.to,
        set.keys.map((one) => one.key),
      );
    const load = () => backfill(`Backfill ${name}`, { jobs: [`${project}/${name}`], partitions: [] }, week);
    const readers = graph.edges.filter((/** @type {{on: string}} */ edge) => edge.on === `${project}/${name}`);
    const flip = () => toggle(row, readers.length);
    return [
      operatorButton(row, "Run now", run, "first"),
      row.schedule && !detail.spec.state && operatorButton(row, "Backfill", load),
      row.schedule && operatorButton(row, switchedOff(row) ? "Enable" : "Disable", flip),
    ];
  }

  return {
    title: () => name,
    async read() {
      const applied = data?.detail.job.updated_at;
      data = await readAll();
      if (applied !== data.detail.job.updated_at) code.reset();
      await code.read();
    },
    view() {
      const { row, set, detail, graph, problems } = data;
      const lines = problems ? [...problemLines(problems), ...staleLines(problems)] : [];
      const hasKeys = set.keys.length > 0;
      const runs = el("a", { class: "button", href: `/ui/runs${query({ project, job: name })}` }, "Runs");
      return sheet(
        crown(
          [el("a", { href: "/ui/jobs" }, "Jobs"), [projectMark(row), row.namespace]],
          [el("h1", {}, jobName(row)), badge(row.state)],
          [
            el("p", { class: "soft" }, row.description),
            row.keys && el("p", {}, keySummary(row, row.keys)),
            row.keys?.total !== 0 && facts(row),
          ],
          el("div", { class: "row" }, hasKeys && [buttons(), runs]),
        ),
        lines.length > 0 && el("ul", { class: "attention", "aria-label": "Problems" }, lines),
        hasKeys && detail.job.interval && el("section", { key: "days" }, grid.view()),
        el(
          "div",
          { class: "split", key: "more" },
          el("div", { class: "stack" }, keyList(project, set), source(code, detail)),
          around(graph, project, name),
        ),
      );
    },
    drawn() {
      grid.drawn?.();
      code.drawn();
    },
    close: grid.close,
  };
}

/** The keys with their dates. @param {string} project @param {Schemas["FamilyView"]} family */
function keyList(project, { name, set, keys }) {
  const removed = keys.filter((one) => !one.active).length;
  const lines = keys.map(({ key, from, to }) => {
    const dates = [from && `from ${from}`, to ? `removed, last day ${to}` : "active"].filter(Boolean).join(", ");
    return el("li", { key }, keyLink({ project, name }, key), el("span", { class: "quiet" }, dates));
  });
  const total = el("span", { class: "quiet" }, count(keys.length, "key"), removed > 0 && `, ${removed} removed`);
  return titledSection(
    { title: set ? `Keys in ${set}` : "Keys", extras: total },
    keys.length > 0 && el("ul", { class: "list pairs choices", tabindex: 0, "aria-label": "Keys" }, lines),
    set && el("p", { class: "more soft" }, "To add a key, run ", el("code", {}, `prime partition add ${set} KEY`)),
  );
}

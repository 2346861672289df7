// The list of jobs. The agent filters and sorts; the address has the filters, so that a view can be shared.
import { getGrouped, part, post } from "./api.js";
import { ask, reasonField } from "./dialogs.js";
import {
  actionButton,
  at,
  el,
  filterForm,
  linkButton,
  liveHeading,
  namespaceFilter,
  own,
  searchField,
  sheet,
  thead,
} from "./dom.js";
import { ZONE, clipped, count, listed, now, rough, shortened, span, tickTime, time } from "./format.js";
import { keySummary } from "./keys.js";
import { guardedButton, lacks } from "./rights.js";
import { describeSchedule, hasSwitch, switchedOff, unscheduled } from "./schedule.js";
import { parameters, remember, session } from "./session.js";
import { badge, bars, fullyNamed } from "./states.js";
import { readWatchers, watcherCell } from "./watchers.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {Schemas["JobStateView"]} Job */

const PAGE = 50; // more than a window shows; the rest follows while the user scrolls
/** @type {[string, string, string[]][]} */
const CHOICES = [
  ["", "All", []],
  ["failed", "Failed", ["failed"]],
  ["upstream_failed", "Upstream failed", ["upstream_failed"]],
  ["late", "Late", ["late"]],
  ["approval", "Waiting for approval", ["approval"]],
  ["waiting", "Waiting", ["waiting"]],
  ["stale", "Stale", ["stale"]],
  ["running", "Running", ["running"]],
  ["disabled", "Disabled", ["disabled"]],
  ["recent", "Recent failures", []],
];
const RARE = new Set(["upstream_failed", "approval"]); // offered only if a job has this state

/** @returns {import("./session.js").Screen} */
export default function jobs() {
  /** @type {Job[]} */
  let rows = [];
  /** @type {Schemas["JobStatesAnswer"]} */
  let answer;
  /** @type {Map<string, Schemas["WatcherView"]>} */
  let watchers = new Map();
  let asked = 0;
  /** The filters that the rows were read with. */
  let filters = "";
  /** The selected jobs, by project and name. @type {Map<string, Job>} */
  const selected = new Map();
  const end = own(el("div", { class: "end", "aria-hidden": "true" }));
  const watcher = new IntersectionObserver(
    ([seen]) => {
      if (seen.isIntersecting) more();
    },
    { rootMargin: "800px" },
  );
  watcher.observe(end);

  const wanted = () => {
    const given = parameters();
    const state = given.get("state") ?? "";
    return {
      project: session.project,
      namespace: given.get("namespace"),
      label: given.get("label"),
      q: given.get("q"),
      sort: given.get("sort"),
      state: state === "recent" ? null : state,
      recently_failed: state === "recent",
    };
  };
  async function read() {
    const mine = (asked += 1);
    const given = wanted();
    const most = JSON.stringify(given) === filters ? Math.max(PAGE, rows.length) : PAGE;
    /** @type {Map<string, Job>} */
    const all = new Map();
    /** @type {Schemas["JobStatesAnswer"] | undefined} */
    let found;
    do {
      const page = { limit: Math.min(1000, most - all.size), cursor: found?.next_cursor };
      found = /** @type {Schemas["JobStatesAnswer"]} */ (await getGrouped("/jobs", { ...given, ...page }));
      if (mine !== asked) return;
      for (const job of found.jobs) all.set(`${job.project}/${job.name}`, job);
    } while (found.next_cursor && all.size < most);
    const watching = await readWatchers([...all.values()]);
    if (mine !== asked) return;
    watchers = watching;
    [answer, rows, filters] = [found, [...all.values()], JSON.stringify(given)];
    session.agent = answer.meta.agent;
  }
  async function more() {
    if (!answer?.next_cursor || !at("rows") || JSON.stringify(wanted()) !== filters) return;
    const mine = (asked += 1);
    const found = await getGrouped("/jobs", { ...wanted(), limit: PAGE, cursor: answer.next_cursor });
    const watching = await readWatchers(found.jobs);
    if (mine !== asked) return;
    watchers = new Map([...watchers, ...watching]);
    answer = { ...found, counts: answer.counts };
    const known = new Set(rows.map((job) => `${job.project}/${job.name}`));
    rows = [...rows, ...found.jobs.filter((/** @type {Job} */ job) => !known.has(`${job.project}/${job.name}`))];
    session.redraw();
    watcher.unobserve(end); // looks again, if the end is still in sight
    watcher.observe(end);
  }
  /** @param {Record<string, string | null>} changes */
  async function change(changes) {
    remember(changes);
    await read().then(session.redraw, session.refresh); // which reports the failure if it lasts
  }

  return {
    title: () => "Jobs",
    read,
    view() {
      const given = parameters();
      const { namespaces } = answer;
      const state = given.get("state") ?? "";
      const all = Object.values(answer.counts).reduce((sum, one) => sum + one, 0);
      const label = given.get("label");
      /** @param {string} key @param {string[]} states */
      const number = (key, states) =>
        key === "recent"
          ? answer.recently_failed
          : key
            ? states.reduce((sum, one) => sum + (answer.counts[one] ?? 0), 0)
            : all;
      const sort = given.get("sort") ?? "state";
      /** @param {string} key @param {string} word @param {string} kind */
      const head = (key, word, kind) =>
        el(
          "th",
          {
            scope: "col",
            class: kind,
            "aria-sort": key === sort ? (key === "duration" ? "descending" : "ascending") : null,
          },
          actionButton(word, () => change({ sort: key === "state" ? null : key })),
        );
      return sheet(
        liveHeading("Jobs", count(all, "job"), session.chosen && ` in project ${session.chosen}`),
        filterForm(
          "Jobs",
          searchField("Name, description or owner", "Name, description or owner", {
            name: "q",
            value: given.get("q"),
            on: { input: (event) => change({ q: event.target.value }) },
          }),
          namespaceFilter(namespaces, given.get("namespace"), change),
          label &&
            actionButton(`${label} ×`, () => change({ label: null }), {
              class: "chip",
              "aria-pressed": "true",
              "aria-label": `Remove the filter ${label}`,
            }),
          el(
            "div",
            { class: "chips", role: "group", "aria-label": "State" },
            CHOICES.filter(([key, , states]) => !RARE.has(key) || number(key, states) || state === key).map(
              ([key, word, states]) =>
                actionButton(
                  [word, el("span", { class: "count" }, number(key, states).toLocaleString("en-GB"))],
                  () => change({ state: key }),
                  {
                    key,
                    class: "chip",
                    "aria-pressed": String(key === state),
                    disabled: !number(key, states) && key !== state,
                  },
                ),
            ),
          ),
        ),
        selected.size > 0 && selection(selected),
        rows.length
          ? el(
              "table",
              { class: "jobs" },
              thead(
                el("th", { class: "pick" }, el("span", { class: "sr" }, "Selected")),
                head("state", "State", "status"),
                head("name", "Job", "what"),
                el("th", { scope: "col", class: "plan" }, "Schedule"),
                head("next", "Next run", "next"),
                el("th", { scope: "col", class: "recent" }, "Last 20 runs"),
                head("duration", "Duration", "took right"),
              ),
              el(
                "tbody",
                { id: "rows" },
                rows.map((job) => row(job, selected, watchers)),
              ),
            )
          : el(
              "div",
              { class: "empty" },
              all || [...given.keys()].length
                ? [
                    el("p", {}, "No jobs match these filters."),
                    actionButton("Clear filters", () => change({ q: null, namespace: null, state: null, label: null })),
                  ]
                : [
                    el(
                      "p",
                      {},
                      "No jobs yet. ",
                      el("code", {}, "prime job apply"),
                      " deploys the jobs in a project folder.",
                    ),
                  ],
            ),
        end,
      );
    },
    close: () => watcher.disconnect(),
  };
}

/** What can be done with the schedules of the selected jobs. @param {Map<string, Job>} selected */
function selection(selected) {
  const missing = lacks("operator", ...selected.values());
  /** @param {boolean} on */
  const change = (on) => {
    const jobs = [...selected.values()].filter((job) => hasSwitch(job) && Boolean(switchedOff(job)) === on);
    ask({
      title: `${on ? "Enable" : "Disable"} ${count(jobs.length, "schedule")}`,
      word: on ? "Enable" : "Disable",
      body: !on && reasonField(true, "Visible to everyone who can view the jobs"),
      effect: () => {
        if (!jobs.length)
          throw new Error(`None of the selected jobs has ${on ? "a disabled" : "an enabled"} schedule.`);
        return (
          `${on ? "Resumes scheduling" : "Active runs continue, but no new runs will be scheduled"}: ` +
          `${listed(jobs.slice(0, 10).map((job) => job.name))}` +
          `${jobs.length > 10 ? ` and ${jobs.length - 10} more` : ""}.`
        );
      },
      act: async (form) => {
        for (const project of new Set(jobs.map((job) => job.project))) {
          const names = jobs.filter((job) => job.project === project).map((job) => job.name);
          await post(`/projects/${part(project)}/schedules/${on ? "enable" : "disable"}`, {
            jobs: names,
            ...(on ? {} : { reason: form.reason.value }),
          });
        }
        selected.clear();
        session.refresh();
        return `${on ? "Enabled" : "Disabled"} ${count(jobs.length, "schedule")}.`;
      },
    });
  };
  return el(
    "div",
    { class: "row", role: "group", "aria-label": "Selected jobs" },
    el("span", { class: "soft" }, `${selected.size} selected`),
    guardedButton(missing, "Disable", () => change(false)),
    guardedButton(missing, "Enable", () => change(true)),
    linkButton("Clear selection", () => {
      selected.clear();
      session.redraw();
    }),
  );
}

/** @param {Job} job @param {Map<string, Job>} selected @param {Map<string, Schemas["WatcherView"]>} watchers */
function row(job, selected, watchers) {
  const key = `${job.project}/${job.name}`;
  const watching = watchers.get(key);
  const several = job.failures > 1 && job.state === "failed";
  /** @param {{target: HTMLInputElement}} event */
  const pick = ({ target }) => {
    if (target.checked) selected.set(key, job);
    else selected.delete(key);
    session.redraw();
  };
  const box = el("input", { type: "checkbox", "aria-label": `Select ${job.name}`, on: { change: pick } });
  box.checked = selected.has(key);
  return el(
    "tr",
    { key },
    el("td", { class: "pick" }, box),
    el("td", { class: "status" }, badge(job.state, several ? `Failed ×${job.failures}` : undefined)),
    el(
      "td",
      { class: "what" },
      el(
        "div",
        {},
        fullyNamed(job),
        " ",
        job.keys ? el("span", { class: "lacking" }, keySummary(job, job.keys), " ") : lacking(job),
        el("span", { class: "quiet", title: job.description }, job.description),
      ),
    ),
    el(
      "td",
      { class: "plan soft nowrap" },
      watching
        ? el("span", { "data-hint": watching.source }, `Watches ${shortened(watching.source, 32, 20)}`)
        : !job.schedule && job.keys?.total !== 0 && clipped(unscheduled(job), 40),
      job.schedule &&
        el(
          "span",
          { "data-hint": `${job.schedule.interval}\n${job.schedule.location ?? "UTC"}` },
          describeSchedule(job.schedule),
          job.schedule.location &&
            job.schedule.location !== ZONE &&
            el("span", { class: "quiet" }, ` ${job.schedule.location.split("/").at(-1)?.replaceAll("_", " ")}`),
        ),
    ),
    watching && !switchedOff(job) ? watcherCell(watching) : next(job),
    el("td", { class: "recent" }, bars(job.runs)),
    el("td", { class: "took right nowrap soft" }, job.median_seconds === null ? "" : span(job.median_seconds)),
  );
}
/** The first of a job's missing ticks, or else of its stale ones. @param {Job} job */
function lacking({ first_lacking: first, open_ticks, stale_ticks }) {
  const more = (open_ticks || stale_ticks) - 1;
  return (
    first &&
    el(
      "span",
      { class: "lacking" },
      tickTime(first.scheduled_at, first.data),
      more > 0 && ` and ${more.toLocaleString("en-GB")} more`,
      open_ticks ? " missing " : " stale ",
    )
  );
}
/** @param {Job} job */
function next(job) {
  const { schedule } = job;
  const off = switchedOff(job);
  if (off)
    return el(
      "td",
      { class: "next quiet" },
      el(
        "span",
        {
          "data-hint":
            [off.disabled_by && `Disabled by ${off.disabled_by}`, off.message].filter(Boolean).join("\n") ||
            "Another scheduler runs this job",
        },
        "Disabled",
      ),
    );
  if (!schedule?.next_tick) return el("td", { class: "next quiet" }, "–");
  return el(
    "td",
    { class: "next", "data-label": "Next" },
    time(schedule.next_tick, undefined, schedule.location),
    " ",
    el("span", { class: "quiet" }, `in ${rough(Date.parse(schedule.next_tick) - now())}`),
  );
}

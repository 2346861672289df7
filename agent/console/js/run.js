// A run: its state and why, where the time was spent, its log, and what can be done.
import { Problem, get, part, post, postOnce } from "./api.js";
import { ask } from "./dialogs.js";
import { el, own } from "./dom.js";
import { MINUTE, SECOND, clipped, clock, count, listed, now, seconds, span, time, when } from "./format.js";
import { has, hasLog, label, labels, urgentItems, withItems } from "./items.js";
import { asText, stringify } from "./json.js";
import { logView } from "./log.js";
import { parameters, remember, session } from "./session.js";
import { badge, jobName, jobPath, runPath, word } from "./states.js";
import { drawTimeline } from "./timeline.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {Schemas["RunPlanAnswer"]} Plan */
/** @typedef {import("./dom.js").Child} Child */

/** @type {Record<string, string>} */
const ORIGINS = {
  schedule: "Scheduled",
  manual: "Manual",
  pipeline: "Part of a pipeline",
  replay: "Part of a replay",
  test: "Test",
  external: "Imported",
};
const UNFINISHED = new Set(["pending", "scheduled", "running", "up_for_retry", "unknown"]);
const ACTIONS = /** @type {const} */ (["retry", "clear", "cancel", "mark"]);
const NAMED = 5; // items in a sentence, and failed ones with their reasons
const ITEMS = 10; // in the timeline, until the user asks for more
const PAGE = 50; // entries that "Show more" adds

/** @param {string} id @returns {import("./session.js").Screen} */
export default function run(id) {
  /** @type {Schemas["RunDetailAnswer"]} */
  let detail;
  /** @type {Schemas["ExplainAnswer"]} */
  let explained;
  /** @type {Schemas["JobStateView"] | null} */
  let job = null;
  /** @type {Record<string, Plan>} */
  let plans = {};
  let planned = "";
  let picked = parameters().get("instance") ?? "";
  let followed = ""; // the attempt that is shown while none is picked
  let wanted = ""; // the text that items must have
  let most = ITEMS;
  /** @type {Record<string, Section>} */
  const sections = {};
  const timeline = own(el("div", { class: "timeline" }));
  const log = logView(pick);
  const size = new ResizeObserver(() => explained && redrawTimeline());
  size.observe(timeline);
  const ticking = setInterval(() => {
    if (explained && !explained.run.finished_at && !document.hidden) session.redraw();
  }, SECOND);

  /**
   * The attempt whose log is shown: the one that was picked or is being read, else what runs, what failed, or the task.
   * To pick a task with `for_each` is to pick among its items.
   */
  function current() {
    const [name, number] = (picked || (log.inUse ? followed : "")).split("/");
    const all = explained.run.instances.filter(hasLog);
    const items = all.filter((one) => one.item_of === name);
    const tried = items.length ? items : all;
    const named = tried.find((one) => one.name === name);
    const running = tried.filter((one) => one.state === "running");
    const failed = tried.find((one) => one.state === "failed" && !one.dropped);
    const instance =
      named ??
      (failed?.item_of ? failed : null) ??
      running.find((one) => one.item_of && followed.startsWith(`${one.name}/`)) ??
      running.at(-1) ??
      failed ??
      tried.find((one) => one.type === "task") ??
      tried[0];
    const attempt = named?.attempts.find((one) => one.number === Number(number)) ?? instance?.attempts.at(-1);
    return instance && attempt ? { instance, attempt } : null;
  }
  /** @param {string} instance @param {number} [attempt] default: the last one */
  function pick(instance, attempt) {
    picked = attempt ? `${instance}/${attempt}` : instance;
    remember({ instance: picked });
    session.redraw();
  }
  /** Pick an attempt, and bring its log into sight. @param {string} instance @param {number} [attempt] */
  function reveal(instance, attempt) {
    pick(instance, attempt);
    if (log.node.getBoundingClientRect().top > innerHeight - 160) log.node.scrollIntoView({ block: "start" });
  }
  const hasMany = () => explained.run.instances.filter((one) => one.item_of).length > ITEMS;
  const matching = () => urgentItems(explained.run.instances).filter((one) => has(one, wanted));
  /** The instances in the timeline. Of many items, these are the most urgent ones and the one whose log is shown. */
  function visible() {
    if (!hasMany()) return explained.run.instances;
    const shown = wanted ? null : current()?.instance;
    return withItems(
      explained.run.instances,
      matching().filter((one, place) => place < most || one === shown),
    );
  }
  function itemFilter() {
    if (!hasMany()) return null;
    const [found, shown] = [matching().length, visible().filter((one) => one.item_of).length];
    const input = (/** @type {any} */ event) => {
      wanted = event.target.value.trim();
      session.redraw();
    };
    const told = shown < found ? `${shown} of ${count(found, "item")}, failed and running first` : count(found, "item");
    return el(
      "div",
      { class: "filters items" },
      el("input", { type: "search", "aria-label": "Find an item", placeholder: "Find an item", on: { input } }),
      el("span", { class: "quiet", role: "status" }, found ? told : "No items match"),
      shown < found &&
        showMore(() => {
          most += PAGE;
        }),
    );
  }
  function showLog() {
    const chosen = current();
    log.node.hidden = !chosen;
    if (!chosen) return;
    followed = `${chosen.instance.name}/${chosen.attempt.number}`;
    log.show(explained.run.id, chosen.instance.name, chosen.attempt);
    log.list(explained.run);
  }
  function expected() {
    const start = explained.run.started_at;
    return !explained.run.finished_at && start && job?.median_seconds
      ? Date.parse(start) + job.median_seconds * SECOND
      : null;
  }
  function redrawTimeline() {
    const chosen = current();
    drawTimeline(timeline, {
      run: explained.run,
      instances: visible(),
      gates: explained.gates,
      expected: expected(),
      reasons: Object.fromEntries(explained.explanations.map((one) => [one.instance, one.why])),
      chosen: chosen ? `${chosen.instance.name}/${chosen.attempt.number}` : "",
      choose: reveal,
    });
  }
  async function readPlans() {
    const signature = JSON.stringify([
      explained.run.state,
      explained.run.instances.map((one) => [one.state, one.attempts.length]),
    ]);
    if (!session.mayAct || signature === planned) return;
    const ended = explained.run.instances
      .filter((one) => one.attempts.length && !UNFINISHED.has(one.state))
      .map((one) => one.name);
    const found = await Promise.all(
      ACTIONS.map((action) =>
        postOnce(`/runs/${id}/plans`, {
          action,
          ...(action === "clear" && !explained.run.finished_at && ended.length ? { instances: ended } : {}),
        }),
      ),
    );
    plans = Object.fromEntries(ACTIONS.map((action, index) => [action, found[index]]));
    planned = signature;
  }

  return {
    title: () => `${explained?.run.job ?? id}, ${explained ? when(Date.parse(explained.run.scheduled_at)) : ""}`,
    async read() {
      const ended = explained?.run.finished_at;
      [detail, explained] = await Promise.all([get(`/runs/${part(id)}`), get(`/runs/${part(id)}/explain`)]);
      id = explained.run.id;
      if (ended && ended !== explained.run.finished_at) followed = ""; // it was run again: show the new attempt
      session.agent = detail.meta.agent;
      const [found] = await Promise.all([
        get("/jobs", { project: explained.run.project, job: explained.run.job, limit: 1 }).catch(() => null),
        readPlans(),
      ]);
      job = found?.jobs[0] ?? null;
    },
    view() {
      const { run } = explained;
      const name = { project: run.project, namespace: run.namespace, name: run.job };
      const tick = Date.parse(run.scheduled_at);
      return el(
        "div",
        { class: "sheet" },
        el(
          "div",
          {},
          el(
            "ol",
            { class: "crumbs", "aria-label": "Breadcrumb" },
            el("li", {}, el("a", { href: "/ui/jobs" }, "Jobs")),
            el("li", {}, el("a", { href: jobPath(name) }, run.job)),
            el("li", {}, el("code", { "data-hint": run.id }, run.id.slice(0, 8))),
          ),
          el(
            "div",
            { class: "title" },
            el("h1", {}, jobName(name).at(-1), ", ", time(tick, undefined, job?.schedule?.location)),
            badge(explained.progress ?? run.state),
          ),
          facts(run, detail, job),
        ),
        trouble(explained, plans, job, reveal),
        el(
          "div",
          { class: "split" },
          el(
            "div",
            { class: "stack" },
            run.instances.length > 0 &&
              el(
                "section",
                { "aria-labelledby": "timeline-title" },
                el(
                  "div",
                  { class: "head" },
                  el("h2", { id: "timeline-title" }, "Timeline"),
                  el("span", { class: "quiet" }, estimate(expected())),
                ),
                itemFilter(),
                timeline,
              ),
            log.node,
          ),
          el(
            "section",
            { "aria-labelledby": "actions-title" },
            session.mayAct && [
              el("div", { class: "head" }, el("h2", { id: "actions-title" }, "Actions")),
              actions(explained.run, plans),
            ],
            more(explained, sections, visible()),
          ),
        ),
      );
    },
    drawn() {
      showLog();
      redrawTimeline();
      for (const section of Object.values(sections)) if (section.open) readSection(section, explained.run);
    },
    concerns: (change) =>
      !change.all_runs ||
      change.runs.some((one) => one.id === id) ||
      (explained?.run.finished_at === null && change.what.some((what) => what !== "jobs")),
    close() {
      log.close();
      size.disconnect();
      clearInterval(ticking);
    },
  };
}

/**
 * @param {Schemas["RunView"]} run
 * @param {Schemas["RunDetailAnswer"]} detail
 * @param {Schemas["JobStateView"] | null} job
 */
function facts(run, detail, job) {
  const start = run.started_at && Date.parse(run.started_at);
  const end = run.finished_at && Date.parse(run.finished_at);
  const params = Object.entries(detail.params ?? {});
  return el(
    "div",
    { class: "facts" },
    start
      ? el("span", {}, "Started ", el("b", {}, time(start, seconds(start))))
      : el("span", {}, run.finished_at ? "Never started" : "Not started"),
    start &&
      el(
        "span",
        {},
        end ? "Duration " : "Running for ",
        el("b", {}, span(((end || now()) - start) / SECOND)),
        job?.median_seconds ? `, usually ${span(job.median_seconds)}` : "",
      ),
    end && el("span", {}, "Ended ", time(end, seconds(end))),
    el(
      "span",
      {},
      run.replay
        ? el("a", { href: `/ui/replays/${run.replay}` }, "Part of a replay")
        : (ORIGINS[run.origin] ?? run.origin),
      run.origin !== "schedule" && ` by ${run.requested_by}`,
    ),
    detail.window &&
      detail.window.start !== detail.window.end &&
      el(
        "span",
        { "data-hint": `${when(Date.parse(detail.window.start))}\nto ${when(Date.parse(detail.window.end))}` },
        "Data of ",
        when(Date.parse(detail.window.start)),
        " to ",
        when(Date.parse(detail.window.end)),
      ),
    params.length > 0 && el("span", {}, params.map(([name, value]) => `${name} = ${asText(value)}`).join(", ")),
  );
}

/**
 * Why the run waits or has failed.
 * @param {Schemas["ExplainAnswer"]} explained @param {Record<string, Plan>} plans
 * @param {Schemas["JobStateView"] | null} job @param {(instance: string) => void} reveal shows a log
 */
function trouble({ run, explanations, gates }, plans, job, reveal) {
  const named = labels(run.instances);
  const closed = gates.filter((gate) => gate.state === "waiting");
  if (closed.length) {
    return el(
      "div",
      { class: "why" },
      closed.slice(0, 5).map((gate) => [
        el(
          "p",
          {},
          el("b", {}, `Waiting for ${gate.what}`),
          " since ",
          time(gate.since),
          gate.until && [". Gives up ", time(gate.until)],
          ".",
        ),
        el("p", { class: "soft reason" }, sentence(gate.why)),
        gate.awaited.filter((one) => one.run && one.state !== "success").length > 0 &&
          el(
            "ul",
            {},
            gate.awaited
              .filter((one) => one.run && one.state !== "success")
              .slice(0, 8)
              .map((one) =>
                el(
                  "li",
                  { class: "row" },
                  badge(one.state),
                  el(
                    "a",
                    { href: runPath(/** @type {string} */ (one.run)) },
                    `${one.job.split("/").at(-1)}${one.scheduled_at ? `, ${when(Date.parse(one.scheduled_at))}` : ""}`,
                  ),
                ),
              ),
          ),
      ]),
    );
  }
  const dropped = new Set(run.instances.filter((one) => one.dropped).map((one) => one.name));
  const failed = explanations.filter((one) => one.state === "failed" && !dropped.has(one.instance));
  const retry =
    plans.retry &&
    !plans.retry.refused &&
    el("button", { class: "first", type: "button", on: { click: () => open("retry", run) } }, "Retry");
  const isRecent = job?.runs.some((one) => one.id === run.id);
  const all =
    job &&
    el("a", { class: "button", href: `${jobPath(job)}${isRecent ? "" : `?around=${run.id}`}` }, "All runs of this job");
  if (failed.length) {
    const stopped = explanations.filter((one) => one.state === "upstream_failed").map((one) => named(one.instance));
    const items = new Set(run.instances.filter((one) => one.item_of && one.state === "failed").map((one) => one.name));
    const others = new Set([...items].slice(NAMED));
    const link = (/** @type {string} */ name) =>
      el("button", { type: "button", class: "link", on: { click: () => reveal(name) } }, el("b", {}, named(name)));
    return el(
      "div",
      { class: "why" },
      failed
        .filter((one) => !others.has(one.instance))
        .map(({ instance, why }) =>
          el(
            "p",
            { class: "reason", key: instance },
            items.has(instance) ? link(instance) : el("b", {}, instance),
            ` ${why}`,
          ),
        ),
      others.size > 0 && el("p", { class: "soft" }, `${count(others.size, "more item")} failed.`),
      stopped.length > 0 && el("p", { class: "soft" }, `Did not run: ${listed(stopped, 2 * NAMED)}.`),
      el("div", { class: "row" }, retry, all),
    );
  }
  if (run.state === "upstream_failed" || run.state === "cancelled")
    return el(
      "div",
      { class: "why" },
      el("p", { class: "reason" }, sentence(explanations[0]?.why ?? word(run.state))),
      el("div", { class: "row" }, retry, all),
    );
  const held =
    explanations.find((one) => ["scheduled", "up_for_retry", "unknown"].includes(one.state)) ??
    (run.state === "queued" ? explanations[0] : null);
  return held
    ? el(
        "div",
        { class: "why" },
        el("p", { class: "reason" }, el("b", {}, `${named(held.instance)} `), held.why),
        held.until && el("p", { class: "soft" }, "Until ", time(held.until), " at the latest"),
      )
    : null;
}
/** @param {string} text */
const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
/** @param {number | null} end */
const estimate = (end) =>
  end && end > now() ? `Estimated end ${end - now() < MINUTE ? seconds(end) : clock(end)}` : "";

// ---- actions: the agent says what each would do ----
const WORDS = { retry: "Retry", clear: "Clear", cancel: "Cancel", mark: "Mark" };
/** @typedef {keyof typeof WORDS} Action */
/** @param {Plan} plan @param {Schemas["RunView"]} run @returns {string} */
function effectOf(plan, run) {
  const named = labels(run.instances);
  const items = new Set(run.instances.filter((one) => one.item_of).map((one) => one.name));
  /**
   * Name these instances, but only count many items.
   * @param {string[]} names @param {(name: string) => string} [told]
   */
  const some = (names, told = named) => {
    const others = names.filter((name) => !items.has(name));
    const number = names.length - others.length;
    return listed(number > NAMED ? [...others.map(told), count(number, "item")] : names.map(told));
  };
  const agents = new Map(plan.stops.map((one) => [one.instance, one.agent]));
  if (plan.refused) return sentence(plan.refused);
  const ends = Object.entries(plan.ends);
  return (
    [
      plan.stops.length && `Stops ${some([...agents.keys()], (name) => `${named(name)} on ${agents.get(name)}`)}.`,
      plan.runs.length && `Runs ${some(plan.runs)} again.`,
      ends.length &&
        "Sets " +
          listed(
            [...new Set(ends.map(([, state]) => state))].map(
              (state) =>
                some(ends.filter((one) => one[1] === state).map(([name]) => name)) + ` to ${word(state).toLowerCase()}`,
            ),
          ) +
          ".",
      plan.keeps.length && (plan.runs.length || plan.stops.length) && `Keeps the result of ${some(plan.keeps)}.`,
      plan.later_runs.length &&
        `${count(plan.later_runs.length, "later run")} that waited for it ` +
          `${plan.later_runs.length === 1 ? "runs" : "run"} again too.`,
      plan.dependents.length &&
        `${listed(plan.dependents)} ${plan.dependents.length === 1 ? "waits" : "wait"} for this run.`,
    ]
      .filter(Boolean)
      .join(" ") || "Changes nothing."
  );
}
/** @param {Schemas["RunView"]} run @param {Record<string, Plan>} plans */
function actions(run, plans) {
  return el(
    "ul",
    { class: "deeds" },
    ACTIONS.filter((action) => plans[action]).map((action) => {
      const plan = plans[action];
      return el(
        "li",
        { key: action },
        el(
          "button",
          { type: "button", disabled: Boolean(plan.refused), on: { click: () => open(action, run) } },
          WORDS[action],
        ),
        el(
          "p",
          {},
          plan.refused
            ? action === "clear" && !run.finished_at
              ? "No instance has ended yet."
              : sentence(plan.refused)
            : action === "clear"
              ? "Runs selected instances again, even if they succeeded."
              : action === "mark"
                ? "Sets the result by hand. Jobs that wait for this run use it."
                : effectOf(plan, run),
        ),
      );
    }),
  );
}
/** @param {Action} action @param {Schemas["RunView"]} run */
function open(action, run) {
  const title = `${WORDS[action]} ${run.job} of ${when(Date.parse(run.scheduled_at))}`;
  /** @param {HTMLFormElement} form */
  const sent = (form) => {
    const data = new FormData(form);
    if (action === "clear") return { instances: data.getAll("instance"), downstream: data.has("downstream") };
    if (action === "mark") return { state: data.get("state") ?? "success" };
    return {};
  };
  ask({
    title,
    word: action === "cancel" ? "Cancel the run" : WORDS[action],
    body:
      action === "clear"
        ? [
            instanceChoice(run),
            el(
              "label",
              { class: "tick" },
              el("input", { type: "checkbox", name: "downstream" }),
              el("span", {}, "Also the instances after them"),
            ),
          ]
        : action === "mark"
          ? [
              !run.finished_at &&
                el(
                  "fieldset",
                  { class: "row" },
                  el("legend", { class: "sr" }, "Result"),
                  ["success", "failed"].map((state) =>
                    el(
                      "label",
                      { class: "tick" },
                      el("input", { type: "radio", name: "state", value: state, checked: state === "success" }),
                      el("span", {}, word(state)),
                    ),
                  ),
                ),
              el(
                "label",
                { class: "field" },
                el("span", {}, "Reason"),
                el("input", {
                  name: "reason",
                  required: run.finished_at !== null,
                  maxlength: 400,
                  autocomplete: "off",
                }),
                el("small", {}, "Kept in the audit log"),
              ),
            ]
          : null,
    effect: async (form) => {
      if (action === "clear" && !new FormData(form).has("instance"))
        throw new Problem(422, { detail: "Select at least one instance." });
      const now = await postOnce(`/runs/${run.id}/plans`, { action, ...sent(form) });
      if (now.refused) throw new Problem(409, { detail: effectOf(now, run) });
      return effectOf(now, run);
    },
    act: async (form) => {
      const reason = new FormData(form).get("reason");
      await post(`/runs/${run.id}/${action}`, {
        ...sent(form),
        ...(action === "mark" ? { reason: reason ?? "" } : {}),
      });
      session.refresh();
      return (
        { retry: "Retrying", clear: "Running again:", cancel: "Cancelling", mark: "Marked" }[action] +
        ` ${run.job} of ${when(Date.parse(run.scheduled_at))}.`
      );
    },
  });
}
/**
 * The instances to clear. A task stands for all its items, so one excludes the other.
 * @param {Schemas["RunView"]} run
 */
function instanceChoice({ instances }) {
  const boxes = [
    ...instances.filter((one) => !one.item_of),
    ...urgentItems(instances).filter((one) => !one.dropped),
  ].map((one) => {
    const disabled = UNFINISHED.has(one.state);
    const checked = one.type === "task" && !one.item_of && !disabled;
    const input = () => {
      for (const other of boxes) {
        if (other.one.item_of === one.name || other.one.name === one.item_of) other.box.checked = false;
      }
    };
    const props = { type: "checkbox", name: "instance", value: one.name, disabled, checked, on: { input } };
    return { one, box: el("input", props) };
  });
  return el(
    "fieldset",
    { class: "field" },
    el("legend", {}, "Instances"),
    el(
      "div",
      { class: "field choices" },
      boxes.map(({ one, box }) =>
        el(
          "label",
          { class: "tick" },
          box,
          el("span", {}, label(one), one.items ? `, with ${count(one.items, "item")}` : ""),
          el("small", {}, word(one.state)),
        ),
      ),
    ),
  );
}

// ---- details, read when they are opened ----
/**
 * @typedef {object} Section
 * @property {string} path of its data, below the run
 * @property {boolean} open
 * @property {number} most how many entries are shown
 * @property {string} [asked] the progress of the run when the data was last requested
 * @property {any} [data] or an Error
 */
/** @typedef {<T>(all: T[], name: (one: T) => string, show: (one: T) => Child) => Child} Pager */

/** @param {() => void} extend */
const showMore = (extend) =>
  el(
    "button",
    {
      type: "button",
      class: "link",
      on: {
        click: () => {
          extend();
          session.redraw();
        },
      },
    },
    "Show more",
  );

/**
 * Read a section if the run has moved on. Many items change too often to count.
 * @param {Section} section @param {Schemas["RunView"]} run
 */
async function readSection(section, run) {
  const counted = run.instances.filter((one) => !one.item_of || run.instances.length <= PAGE);
  const progress = JSON.stringify([run.finished_at, counted.map((one) => [one.state, one.attempts.length])]);
  if (section.asked === progress) return;
  section.asked = progress;
  const data = await get(`/runs/${run.id}/${section.path}`).catch((error) => error);
  if (section.asked !== progress) return;
  section.data = data;
  session.redraw();
}
/**
 * @param {Schemas["ExplainAnswer"]} explained @param {Record<string, Section>} sections
 * @param {Schemas["InstanceView"][]} visible the instances in the timeline, whose entries come before other items'
 */
function more({ run, events }, sections, visible) {
  const named = labels(run.instances);
  const shown = new Set(visible.map((one) => one.name));
  const rank = (/** @type {string} */ item) => (!item ? 0 : shown.has(item) ? 1 : 2);
  /** @param {string} path @param {string} title @param {(data: any, paged: Pager) => Child} show */
  const section = (path, title, show) => {
    const state = (sections[path] ??= { path, open: false, most: PAGE });
    /** @type {Pager} */
    const paged = (all, name, draw) => {
      const sorted = [0, 1, 2].flatMap((place) => all.filter((one) => rank(itemIn(name(one))) === place));
      return [
        sorted.slice(0, state.most).map(draw),
        all.length > state.most &&
          el(
            "p",
            { class: "quiet small" },
            `${state.most} of ${count(all.length, "entry", "entries")}. `,
            showMore(() => {
              state.most += PAGE;
            }),
          ),
      ];
    };
    const toggle = (/** @type {any} */ event) => {
      [state.open, state.asked] = [event.currentTarget.open, ""];
      session.redraw();
    };
    return el(
      "details",
      { key: path, on: { toggle } },
      el("summary", {}, title),
      !state.data
        ? el("p", { class: "quiet" }, "Reading …")
        : state.data instanceof Error
          ? el("p", { class: "soft" }, state.data.message)
          : show(state.data, paged),
    );
  };
  return el(
    "div",
    { class: "more" },
    section("diff", "Changes since the previous run", (data, paged) => differences(data, paged, named)),
    section("assets", "What was rendered", (/** @type {Schemas["AssetsAnswer"]} */ { assets }, paged) =>
      assets.length
        ? paged(
            assets,
            (one) => one.instance,
            (one) => rendered(one, named),
          )
        : el("p", { class: "quiet" }, "Nothing yet"),
    ),
    section("outputs", "Outputs", (/** @type {Schemas["OutputsAnswer"]} */ data, paged) => {
      const some = data.outputs.filter((one) => Object.keys(one.outputs).length);
      if (!some.length) return el("p", { class: "quiet" }, "None");
      return paged(
        some,
        (one) => one.instance,
        ({ instance, outputs }) =>
          el(
            "div",
            { key: instance },
            el("h3", {}, named(instance)),
            el("pre", { tabindex: 0 }, stringify(outputs, 2)),
          ),
      );
    }),
    (run.audit.length > 0 || events.length > 0) &&
      el(
        "details",
        { key: "audit" },
        el("summary", {}, "Audit and notifications"),
        el(
          "ul",
          { class: "list" },
          run.audit.map((entry) =>
            el("li", {}, el("span", {}, `${entry.who}: ${entry.what}`), el("span", { class: "quiet" }, time(entry.at))),
          ),
          events.map((event) =>
            el(
              "li",
              {},
              el(
                "span",
                {},
                `${event.event.replaceAll("_", " ")} to ${event.endpoint}`,
                event.error && el("span", { class: "quiet" }, ` ${event.error}`),
              ),
              el("span", { class: "quiet" }, event.state.replaceAll("_", " ")),
            ),
          ),
        ),
      ),
  );
}
/** "shell.7.state" → "shell.7"; "" if the name is not that of an item or of its parts. @param {string} name */
const itemIn = (name) => name.match(/^[^/]+?\.\d+(?=$|[./])/)?.[0] ?? "";
/** @param {Schemas["DiffAnswer"]} data @param {Pager} paged @param {(name: string) => string} named */
function differences(data, paged, named) {
  const texts = Object.entries(data.texts);
  const titled = (/** @type {string} */ name) => named(itemIn(name)) + name.slice(itemIn(name).length);
  const line = (/** @type {string} */ text) =>
    el("span", { class: text.startsWith("+") ? "plus" : text.startsWith("-") ? "minus" : null }, `${text}\n`);
  return [
    paged(
      data.changes,
      (one) => one.what,
      (one) =>
        el(
          "div",
          { class: "change", key: one.what },
          el("p", {}, titled(one.what)),
          el("p", { class: "quiet" }, short(one.before), " → ", short(one.after)),
        ),
    ),
    paged(
      texts,
      ([name]) => name,
      ([name, text]) =>
        el(
          "div",
          { key: name },
          el("h3", {}, titled(name)),
          el("pre", { tabindex: 0, class: "diff" }, text.split("\n").map(line)),
        ),
    ),
    !data.changes.length && !texts.length && el("p", { class: "quiet" }, "No differences"),
    paged(
      Object.entries(data.untold),
      ([name]) => name,
      ([name, why]) => el("p", { class: "quiet small" }, `${titled(name)}: ${why}`),
    ),
    el("p", { class: "small" }, el("a", { href: runPath(data.against) }, "Open the previous run")),
  ];
}
/** @param {any} value */
const short = (value) => el("span", {}, clipped(asText(value), 300));
/** @param {any} one @param {(name: string) => string} named */
const rendered = (one, named) =>
  el(
    "div",
    { key: one.instance },
    el("h3", {}, `${named(one.instance)}, attempt ${one.attempt}`),
    Object.entries(one.assets).map(([path, text]) =>
      el(
        "details",
        { key: path },
        el("summary", {}, path),
        el("pre", { tabindex: 0 }, text ?? "This file is not text."),
      ),
    ),
    el(
      "details",
      {},
      el("summary", {}, "Environment"),
      el(
        "pre",
        { tabindex: 0 },
        Object.entries({ ...one.envs, ...one.secrets })
          .map(([name, value]) => `${name}=${value}`)
          .join("\n") || "None",
      ),
    ),
  );

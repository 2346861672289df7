// The tabs of a run: its log, code, rendered files, outputs, the changes since the last success, and notes.
import { Problem, download, get, isPlain, post, query, saveFile } from "./api.js";
import { say } from "./dialogs.js";
import { actionButton, draw, el, linkButton, own, roving } from "./dom.js";
import { bytes, clipped, count, sentence, time, withCommands } from "./format.js";
import { isPassenger, labels } from "./items.js";
import { readRunState, runState, stateHooks } from "./job-state.js";
import { asText, stringify } from "./json.js";
import { guarded, lacks, may } from "./rights.js";
import { parameters, remember, session } from "./session.js";
import { runPath } from "./states.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {import("./dom.js").Child} Child */
/** @typedef {<T>(all: T[], name: (one: T) => string, show: (one: T) => Child) => Child} Pager */

export const PAGE = 50; // entries that "Show more" adds
/** The text of an operator's note. @param {Schemas["AuditView"]} entry */
const noteIn = ({ action, argument }) => action === "note" && argument;
const TITLES = {
  log: "Log",
  code: "Code",
  files: "Rendered files",
  outputs: "Outputs",
  state: "State",
  diff: "Changes since the last success",
  notes: "Notes",
};
/** @param {Schemas["RunView"]} run */
const tabsOf = (run) => Object.entries(TITLES).filter(([tab]) => tab !== "state" || stateHooks(run).length);
/** Where the data of a tab is, below the run. @type {Record<string, string>} */
const PATHS = { files: "assets", outputs: "outputs", diff: "diff?success=true" };
const OF_ATTEMPTS = new Set(["log", "files", "outputs"]);

/** @param {() => void} extend */
export const showMore = (extend) =>
  linkButton("Show more", () => {
    extend();
    session.redraw();
  });
/** @param {string} text */
const quiet = (text) => el("p", { class: "quiet" }, text);

/**
 * @param {HTMLElement} log hidden while the run has none
 * @param {ReturnType<typeof import("./code.js").codeView>} code
 */
export function tabsView(log, code) {
  const given = parameters().get("tab") ?? "";
  let shown = Object.hasOwn(TITLES, given) ? given : "log";
  /**
   * Of each opened tab: how many entries it shows, the progress of the run when it was read, its data or an Error.
   * @type {Record<string, {most: number, asked?: string, data?: any}>}
   */
  const states = {};
  const bar = own(el("div", { class: "tabs", role: "tablist", "aria-label": "Run details" }));
  /** @param {string} tab */
  function show(tab) {
    shown = tab;
    if (states[tab]?.data instanceof Error) states[tab].asked = "";
    remember({ tab: tab === "log" ? null : tab });
    session.redraw();
  }
  /**
   * @param {string} tab @param {Schemas["ExplainAnswer"]} explained
   * @param {Schemas["InstanceView"][]} visible the instances in the timeline, whose entries come before other items'
   */
  function content(tab, explained, visible) {
    if (isPassenger(explained.run) && OF_ATTEMPTS.has(tab)) {
      const lead = el("a", { href: `${runPath(explained.run.batch ?? "")}?tab=${tab}` }, "the batch's lead run");
      return el("p", { class: "quiet" }, "This run shares its execution with other days. See ", lead, ".");
    }
    if (tab === "log") return [log, log.hidden && quiet("No instance has started, so there is no log.")];
    if (tab === "code") return code.view();
    if (tab === "notes") return notes(explained);
    const state = states[tab];
    if (!state?.data) return tab === shown && quiet("Loading…");
    if (state.data instanceof Problem && state.data.code === "no_previous_run")
      return quiet("There is no earlier successful run to compare with.");
    if (state.data instanceof Error) return el("p", { class: "quiet" }, withCommands(sentence(state.data.message)));
    if (tab === "state") return runState(explained.run, state.data);
    const named = labels(explained.run.instances);
    const first = new Set(visible.map((one) => one.name));
    const rank = (/** @type {string} */ item) => (!item ? 0 : first.has(item) ? 1 : 2);
    /** @type {Pager} */
    const paged = (all, name, draw) => [
      [0, 1, 2]
        .flatMap((place) => all.filter((one) => rank(itemIn(name(one))) === place))
        .slice(0, state.most)
        .map(draw),
      all.length > state.most &&
        el(
          "p",
          { class: "quiet small" },
          `${state.most} of ${count(all.length, "entry", "entries")}. `,
          showMore(() => (state.most += PAGE)),
        ),
    ];
    if (tab === "outputs") return outputs(state.data, paged, named, explained.run.id);
    return (tab === "diff" ? differences : files)(state.data, paged, named);
  }
  return {
    show,
    /** @param {Schemas["ExplainAnswer"]} explained @param {Schemas["InstanceView"][]} visible */
    view: (explained, visible) =>
      el(
        "div",
        { class: "tabbed" },
        bar,
        tabsOf(explained.run).map(([tab]) =>
          el(
            "div",
            { class: "panel", role: "tabpanel", "aria-labelledby": `tab-${tab}`, hidden: tab !== shown },
            content(tab, explained, visible),
          ),
        ),
      ),
    /** Draw the tabs, and read the chosen one if the run has moved on. @param {Schemas["RunView"]} run */
    async drawn(run) {
      const noted = run.audit.filter(noteIn).length;
      draw(
        bar,
        tabsOf(run).map(([tab, title]) =>
          actionButton(
            [title, tab === "notes" && noted > 0 && el("span", { class: "quiet" }, noted)],
            () => show(tab),
            { key: tab, role: "tab", id: `tab-${tab}`, "aria-selected": String(tab === shown) },
          ),
        ),
      );
      roving(
        bar,
        "[role=tab]",
        (from, way, all) => all[all.indexOf(from) + (way === "left" ? -1 : way === "right" ? 1 : 0)],
      );
      if (shown === "code") code.drawn();
      if (!(shown in PATHS || shown === "state")) return;
      const state = (states[shown] ??= { most: PAGE });
      // Many items change too often to count.
      const counted = run.instances.filter((one) => !one.item_of || run.instances.length <= PAGE);
      const progress = JSON.stringify([run.finished_at, counted.map((one) => [one.state, one.attempts.length])]);
      if (state.asked === progress) return;
      state.asked = progress;
      const path = `/runs/${run.id}/${PATHS[shown]}`;
      const data = await (shown === "state" ? readRunState(run) : get(path))
        .catch((error) =>
          error.status === 413 && path.endsWith("/outputs") ? get(path, { brief: true }) : Promise.reject(error),
        )
        .catch((error) => error);
      if (state.asked !== progress) return;
      state.data = data;
      session.redraw();
    },
  };
}

/** "shell.7.state" → "shell.7"; "" if the name is not that of an item or of its parts. @param {string} name */
const itemIn = (name) => name.match(/^[^/]+?\.\d+(?=$|[./])/)?.[0] ?? "";

/** A unified diff, without the two lines that name its sides. @param {string} title @param {string} text */
export function diffOf(title, text) {
  const line = (/** @type {string} */ one) =>
    el("span", { class: { "+": "plus", "-": "minus", "@": "quiet" }[one[0]] }, `${one}\n`);
  const lines = text.split("\n").slice(text.startsWith("--- ") ? 2 : 0);
  return el("div", { key: title }, el("h3", {}, title), el("pre", { tabindex: 0, class: "diff" }, lines.map(line)));
}
/** @param {Schemas["DiffAnswer"]} data @param {Pager} paged @param {(name: string) => string} named */
function differences(data, paged, named) {
  const texts = Object.entries(data.texts);
  const titled = (/** @type {string} */ name) => named(itemIn(name)) + name.slice(itemIn(name).length);
  const short = (/** @type {any} */ value) => el("span", {}, value === null ? "–" : clipped(asText(value), 300));
  return [
    el(
      "p",
      { class: "soft" },
      "Compared with ",
      el("a", { href: runPath(data.against) }, "the last successful run"),
      " before this one.",
    ),
    paged(
      texts,
      ([name]) => name,
      ([name, text]) => diffOf(titled(name), text),
    ),
    data.changes.length > 0 &&
      el(
        "div",
        { class: "changes" },
        el("p", { class: "change quiet" }, ["Value", "Last success", "This run"].map(short)),
        paged(
          data.changes,
          (one) => one.what,
          (one) => el("p", { class: "change", key: one.what }, [titled(one.what), one.before, one.after].map(short)),
        ),
      ),
    !data.changes.length && !texts.length && quiet("No differences"),
    paged(
      Object.entries(data.untold),
      ([name]) => name,
      ([name, why]) => el("p", { class: "quiet small" }, `${titled(name)}: ${why}`),
    ),
  ];
}
/** @param {Schemas["AssetsAnswer"]} answer @param {Pager} paged @param {(name: string) => string} named */
function files(answer, paged, named) {
  const { assets } = answer;
  /** @param {string} title @param {string} text @param {boolean} open */
  const file = (title, text, open) =>
    el("details", { key: title, open }, el("summary", {}, title), el("pre", { tabindex: 0 }, text));
  if (!assets.length) return quiet("Nothing yet");
  return paged(
    assets,
    (one) => one.instance,
    (one) => {
      const hidden = isPlain(answer) && one.window.start === one.window.end ? ["DSTART", "DEND"] : [];
      const texts = Object.entries(one.assets);
      const envs = Object.entries({ ...one.envs, ...one.secrets }).filter(([name]) => !hidden.includes(name));
      const few = assets.length * texts.length <= 5;
      return el(
        "div",
        { key: one.instance },
        el("h3", {}, `${named(one.instance)}, attempt ${one.attempt}`),
        texts.map(([path, text]) => file(path, text ?? "This is a binary file.", few)),
        Object.entries(one.files).map(([entry, hash]) =>
          file(`files: ${entry}`, `Not rendered. Archive ${hash}`, false),
        ),
        file(
          "Environment",
          envs.map(([name, value]) => `${name}=${value}`).join("\n") || "None",
          assets.length === 1 && !texts.length,
        ),
      );
    },
  );
}
/** What a function has returned, as its task has described it. @param {Schemas["ValueView"]} value */
function described({ type, size, length, shape, columns, url, gone }) {
  const isFrame = shape?.length === 2 && columns.length > 0;
  const extent = isFrame
    ? `${count(shape[0], "row")} × ${count(shape[1], "column")}`
    : shape?.length
      ? `shape ${shape.join(" × ")}`
      : length !== null && count(length, "item");
  const unlisted = isFrame ? shape[1] - columns.length : 0;
  return [
    el(
      "p",
      { class: "value" },
      el("code", {}, type),
      [extent, size > 0 && bytes(size), url && `in ${url}`].filter(Boolean).map((one) => `, ${one}`),
    ),
    gone && el("p", { class: "is-late reason" }, `The value is no longer available: ${gone}`),
    columns.length > 0 &&
      el(
        "ul",
        { class: "columns", "aria-label": "Columns" },
        columns.map((one) => el("li", {}, el("code", {}, one.name), " ", el("span", { class: "quiet" }, one.type))),
        unlisted > 0 && el("li", { class: "quiet" }, `and ${unlisted} more`),
      ),
  ];
}
/** @param {string} run @param {string} instance */
async function saveResult(run, instance) {
  try {
    const file = await download(`/runs/${run}/result${query({ instance })}`);
    saveFile(file, file.name || `${run}-${instance}.json`);
  } catch (error) {
    say(`Could not download the result: ${/** @type {Error} */ (error).message}`);
  }
}
/**
 * @param {Schemas["OutputsAnswer"]} data @param {Pager} paged @param {(name: string) => string} named
 * @param {string} run
 */
function outputs(data, paged, named, run) {
  const some = data.outputs.filter((one) => one.value || Object.keys(one.outputs).length);
  if (!some.length) return quiet("None");
  return paged(
    some,
    (one) => one.instance,
    (one) =>
      el(
        "div",
        { key: one.instance },
        el("h3", {}, named(one.instance)),
        one.value && described(one.value),
        ["run", "agents"].includes(one.value?.place ?? "") &&
          !one.value?.gone &&
          !one.value?.shape &&
          linkButton("Download result", () => saveResult(run, one.instance)),
        Object.keys(one.outputs).length > 0 &&
          !one.value?.columns.length &&
          el("pre", { tabindex: 0, class: "json" }, stringify(one.outputs, 2)),
      ),
  );
}
/** Notes, what else operators have done, and notifications. @param {Schemas["ExplainAnswer"]} explained */
function notes({ run, events }) {
  /** @param {any} event */
  const submit = async (event) => {
    event.preventDefault();
    const { note, add } = event.currentTarget;
    add.disabled = true;
    try {
      await post(`/runs/${run.id}/note`, { note: note.value });
      note.value = "";
      session.refresh();
    } catch (error) {
      say(`Could not add the note: ${/** @type {Error} */ (error).message}`);
    }
    add.disabled = false;
  };
  /** @param {Schemas["AuditView"]} entry */
  const line = (entry) =>
    el(
      "li",
      { key: `${entry.at} ${entry.what}` },
      el("span", { class: "quiet" }, time(entry.at)),
      noteIn(entry) ? el("span", {}, noteIn(entry)) : el("span", { class: "quiet" }, entry.what),
      el("span", { class: "soft" }, entry.who),
    );
  return [
    el(
      "form",
      { class: "row note", on: { submit } },
      el("input", {
        name: "note",
        "aria-label": "Note",
        placeholder: "Add a note about this run",
        required: true,
        disabled: !may("operator", run),
        maxlength: 1000,
        autocomplete: "off",
      }),
      el("button", guarded(lacks("operator", run), { name: "add" }), "Add note"),
    ),
    run.audit.length ? el("ul", { class: "list audit" }, run.audit.toReversed().map(line)) : quiet("No notes"),
    events.length > 0 && [
      el("h3", {}, "Notifications"),
      el(
        "ul",
        { class: "list", key: "events" },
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
    ],
  ];
}

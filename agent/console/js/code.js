// The code of a job or a run: one file at a time, opened at the function of a step or at the line of a failure.
import { get } from "./api.js";
import { draw, el, own } from "./dom.js";
import { bytes, count, sentence, withCommands } from "./format.js";
import { highlighted } from "./highlight.js";
import { session } from "./session.js";

/** @typedef {import("./session.js").Schemas["JobCode"]} Code */
/** @typedef {{path: string, line: number}} Place line 0 = the whole file */

const FRAME = /File "([^"]+)", line (\d+)/g; // of Python
const MENTION = /(?:^|[\s(])([^\s:()]+\.(?:sql|sh)):(?: line)? ?(\d+)\b/g; // of the task `sql`, and of shells
const NODE = /(?:Error|Failure) in (?:model|seed|snapshot|test|unit_test) \S+ \((.+)\)$/gm; // of dbt
/** After such an action, a rendered line can have another number. */
const MOVES_LINES = /\{\{-|-\}\}|\{\{\s*(?:if|range|with)\b/;

/**
 * Return the last place in a job's own files that some output names, or null.
 * @param {string} output @param {string[]} paths @returns {Place | null}
 */
export function lastPlace(output, paths) {
  const known = new Set(paths);
  for (const [, file] of output.matchAll(NODE)) {
    const [path] = paths.filter((one) => `/${one}`.endsWith(`/${file}`)).sort((a, b) => a.length - b.length);
    if (path) return { path, line: 0 }; // the database counts the lines of the compiled SQL
  }
  for (const pattern of [FRAME, MENTION]) {
    for (const [, file, line] of [...output.matchAll(pattern)].reverse()) {
      const parts = file.replace(/^\.\//, "").split("/");
      const starts = [...parts.keys()].filter((at) => !at || parts[at - 1] === "in"); // a task has its files in `in/`
      const path = starts.map((at) => parts.slice(at).join("/")).find((one) => known.has(one));
      if (path) return { path, line: Number(line) };
    }
  }
  return null;
}

/**
 * Return the first and the last line of a function with its decorators, or the line that names a DAG's task.
 * @param {string[]} lines @param {string} name @returns {[number, number] | null}
 */
function linesOf(lines, name) {
  const own = name.slice(name.lastIndexOf(".") + 1); // without its task group
  const at = lines.findIndex((line) => line.match(/^\s*(?:async )?def (\w+)/)?.[1] === own);
  if (at < 0) {
    const named = lines.findIndex((line) => line.match(/task_id\s*=\s*["']([^"']+)/)?.[1] === own);
    return named < 0 ? null : [named + 1, named + 1];
  }
  const depth = (/** @type {string} */ line) => line.search(/\S/);
  const inside = (/** @type {string} */ line) => !line.trim() || depth(line) > depth(lines[at]) || /^\s*\)/.test(line);
  let [first, last] = [at, at];
  for (let above = at - 1; above >= 0 && lines[above].trim(); above -= 1) {
    if (lines[above].trim().startsWith("@")) first = above;
    else if (!inside(lines[above])) break;
  }
  while (last + 1 < lines.length && inside(lines[last + 1])) last += 1;
  while (!lines[last].trim()) last -= 1;
  return [first + 1, last + 1];
}

/** @param {() => string} base returns the path of the job or the run in the API */
export function codeView(base) {
  /** @type {Code | Error | null} */
  let code = null;
  /** @type {Place | null} */
  let failure = null;
  let [chosen, asked, shown] = ["", 0, ""]; // `step NAME`, `file PATH`, or "" = the failure or the first step
  const text = own(el("div", { class: "code", tabindex: 0, role: "group", "aria-label": "Source code" }));

  /** @param {Code} found */
  function wanted({ entries, paths }) {
    const entry = entries.find((one) => chosen === `step ${one.instance}`);
    const path = entry?.path ?? paths.find((one) => chosen === `file ${one}`) ?? failure?.path ?? paths[0];
    return { path, entry: entry ?? (chosen || failure ? undefined : entries[0]) };
  }
  /** Read the list of files and the one that is wanted. @returns {Promise<Code | Error>} */
  async function read() {
    const mine = (asked += 1);
    /** @param {string} [path] @returns {Promise<Code | Error>} */
    const ask = (path) => get(`${base()}/code`, { file: path }).catch((error) => error);
    let found = code && !(code instanceof Error) ? code : await ask();
    if (!(found instanceof Error) && found.file && found.file.path !== wanted(found).path)
      found = await ask(wanted(found).path);
    if (mine === asked) code = found;
    return found;
  }
  /** @param {string} choice */
  function choose(choice) {
    chosen = choice;
    read().then(session.redraw);
  }
  /** @param {NonNullable<Code["file"]>} file */
  const movesLines = (file) =>
    file.template && MOVES_LINES.test((file.text ?? "").split("\n", failure?.line).join("\n"));

  /** @param {Code} found */
  function chooser(found) {
    const { path, entry } = wanted(found);
    const steps = found.entries.length > 1 ? found.entries : [];
    const value = entry && steps.length ? `step ${entry.instance}` : `file ${path}`;
    /** @param {string} kind @param {string[]} names */
    const options = (kind, names) =>
      names.map((name) => el("option", { value: `${kind} ${name}`, selected: value === `${kind} ${name}` }, name));
    if (found.paths.length === 1 && !steps.length) return el("code", {}, path);
    const instances = steps.map((one) => one.instance);
    return el(
      "select",
      { "aria-label": "File", on: { change: (event) => choose(event.target.value) } },
      steps.length > 0 && el("optgroup", { label: "Steps" }, options("step", instances)),
      el("optgroup", { label: "Files" }, options("file", found.paths)),
    );
  }
  /** @param {Code} found @param {NonNullable<Code["file"]>} file */
  function notes(found, file) {
    const told = [
      found.entries.length > 1 && wanted(found).entry && file.path,
      file.template && file.text?.includes("{{") && "unrendered template",
      found.path_count > found.paths.length && `listing ${found.paths.length} of ${count(found.path_count, "file")}`,
    ];
    const failed = failure?.path === file.path && (failure.line ? `Failed at line ${failure.line}` : "Failed");
    return [
      el("span", { class: "quiet small" }, told.filter(Boolean).join(", ")),
      failed && el("span", { class: "is-failed small" }, failed, movesLines(file) && " of the rendered file"),
    ];
  }

  return {
    read,
    /** Read everything again, because the job has changed. */
    reset() {
      [code, shown] = [null, ""];
    },
    /** Open the place of a failure from now on. @param {Place | null} place */
    mark(place) {
      [failure, chosen, shown] = [place, "", ""];
      return read();
    },
    view() {
      if (!code) return el("p", { class: "quiet" }, "Loading…");
      if (code instanceof Error) return el("p", { class: "quiet" }, withCommands(sentence(code.message)));
      const { file } = code;
      if (!file)
        return el(
          "p",
          { class: "quiet" },
          "No source code is stored for this job. It may be part of a container image.",
        );
      return el("div", { class: "log" }, el("div", { class: "bar" }, chooser(code), notes(code, file)), text);
    },
    drawn() {
      if (!code && !asked) read().then(session.redraw);
      if (!code || code instanceof Error || !code.file || !text.clientHeight) return;
      const [file, { entry }] = [code.file, wanted(code)];
      const signature = JSON.stringify([file.path, entry]);
      if (signature === shown) return;
      shown = signature;
      if (file.text === null) {
        const why = file.hidden
          ? "may contain a password, so reading it requires the user role"
          : "is binary or too large to display";
        return draw(text, el("p", { class: "quiet" }, `This file (${bytes(file.size)}) ${why}.`));
      }
      const source = file.text.replaceAll("\r\n", "\n");
      const [first, last] = (entry?.name && entry.path === file.path && linesOf(source.split("\n"), entry.name)) || [];
      const failed = failure?.path === file.path && !movesLines(file) ? failure.line : 0;
      const lines = new DocumentFragment();
      highlighted(source, file.language).forEach((pieces, place) => {
        const number = place + 1;
        const kind = number === failed ? "failed" : first && last && first <= number && number <= last && "own";
        const parts = pieces.map((piece) => (piece.kind ? el("span", { class: piece.kind }, piece.text) : piece.text));
        const props = { class: kind || null, "data-line": number, "aria-current": number === failed && "location" };
        lines.append(el("div", props, el("span", {}, parts)));
      });
      text.replaceChildren(lines);
      const line = /** @type {HTMLElement | undefined} */ (text.children[(first || failed) - 1]);
      text.scrollTop = line ? line.offsetTop - (first ? 26 : text.clientHeight / 2) : 0;
    },
  };
}

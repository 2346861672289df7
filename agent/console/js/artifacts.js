// The files that a run has kept, with their downloads.
import { download, get, part, query, saveFile } from "./api.js";
import { say } from "./dialogs.js";
import { actionButton, el, linkButton, titledSection } from "./dom.js";
import { bytes, count } from "./format.js";
import { isPassenger, labels } from "./items.js";
import { canPreview, showPreview } from "./preview.js";
import { session } from "./session.js";
import { runPath, transfer } from "./states.js";
import { PAGE, showMore } from "./tabs.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {{path: string, size: number, masked: boolean}} Stored */
/**
 * @typedef {{instance: string, attempt: number, run: string, gone: string, files: Stored[],
 * omitted: {path: string, reason: string}[], more_omitted: number}} Group
 */

const FIRST = 10; // rows, until the user asks for more

/** Whether a run may have artifacts. A reused step has them without an attempt. @param {Schemas["RunView"]} run */
const mayHave = (run) =>
  isPassenger(run) ||
  run.instances.some(
    (one) => one.attempts.some(({ facts }) => facts.artifacts) || (one.state === "success" && !one.attempts.length),
  );

export function runArtifacts() {
  /** @type {Group[] | Error} */
  let found = [];
  let asked = "";
  let allAttempts = false;
  let most = FIRST;
  /** The bytes that each download has received, by its address. @type {Map<string, number>} */
  const received = new Map();

  /** @param {string} address @param {Stored} file */
  async function fetchFile(address, file) {
    if (received.has(address)) return;
    const show = (/** @type {number} */ done) => {
      received.set(address, done);
      session.redraw();
    };
    try {
      show(0);
      saveFile(await download(address, { progress: show }), file.path.split("/").at(-1) ?? "");
    } catch (error) {
      say(["Could not download ", file.path, `: ${/** @type {Error} */ (error).message}`]);
    }
    received.delete(address);
    session.redraw();
  }
  /** @param {string} run @param {Group} group @param {Stored} file */
  function fileRow(run, group, file) {
    const path = [group.instance, ...file.path.split("/")].map(part).join("/");
    const address = `/runs/${run}/artifacts/${path}${query({ attempt: group.attempt || null })}`;
    const done = received.get(address);
    const keep = () => fetchFile(address, file);
    /** @param {string} text @param {() => unknown} click */
    const button = (text, click) => actionButton(text, click, { class: "link", "aria-label": `${text} ${file.path}` });
    return el(
      "li",
      { key: address },
      el(
        "span",
        {},
        el("bdi", {}, file.path),
        el("span", { class: "quiet nowrap" }, ` ${bytes(file.size)}`),
        file.masked && el("span", { class: "is-late" }, " Secrets are masked"),
      ),
      el(
        "span",
        { class: "row" },
        canPreview(file) && button("Preview", () => showPreview(address, file, keep)),
        button("Download", keep),
      ),
      done !== undefined && el("div", { class: "wide" }, transfer("Downloading", done, file.size)),
    );
  }
  /** Return a function for each row, because few are drawn. @param {string} run @param {Group} group */
  function rowsOf(run, group) {
    const note =
      (/** @type {import("./dom.js").Child[]} */ ...text) =>
      () =>
        el("li", { class: "quiet" }, el("span", { class: "wide" }, text));
    return [
      ...(group.gone ? [note(`No longer available: ${group.gone}`)] : []),
      ...group.files.map((file) => () => fileRow(run, group, file)),
      ...group.omitted.map(({ path, reason }) => note(el("bdi", {}, path), ` was omitted: ${reason}`)),
      ...(group.more_omitted ? [note(`${count(group.more_omitted, "more file")} omitted`)] : []),
    ];
  }
  /** @param {Schemas["RunView"]} run @param {Group[]} groups */
  function lists(run, groups) {
    const named = labels(run.instances);
    const hasSeveral = run.instances.length > 1 || run.instances.some((one) => one.attempts.length > 1);
    let total = 0;
    const drawn = groups.map((group) => {
      const rows = rowsOf(run.id, group);
      const shown = rows.slice(0, Math.max(0, most - total));
      total += rows.length;
      const from =
        group.run === run.id ? `attempt ${group.attempt}` : el("a", { href: runPath(group.run) }, "from another run");
      return (
        shown.length > 0 &&
        el(
          "div",
          { key: `${group.instance}/${group.attempt}` },
          (hasSeveral || group.run !== run.id) && el("h3", {}, named(group.instance), ", ", from),
          el(
            "ul",
            { class: "list" },
            shown.map((row) => row()),
          ),
        )
      );
    });
    const more = el(
      "p",
      { class: "quiet small" },
      `${most} of ${count(total, "file")}. `,
      showMore(() => (most += PAGE)),
    );
    return [drawn, total > most && more];
  }
  function toggle() {
    allAttempts = !allAttempts;
    session.refresh();
  }
  return {
    /** @param {Schemas["RunView"]} run */
    async read(run) {
      if (!mayHave(run)) return;
      const stored = run.instances.map((one) => one.attempts.map(({ facts }) => facts.artifacts));
      const signature = JSON.stringify([run.finished_at, allAttempts, stored]);
      if (signature === asked) return;
      found = await get(`/runs/${run.id}/artifacts`, { all_attempts: allAttempts }).then(
        (answer) => answer.artifacts,
        (error) => error,
      );
      asked = found instanceof Error ? "" : signature;
    },
    /** @param {Schemas["RunView"]} run */
    view(run) {
      const hasEarlier = run.instances.some((one) => one.attempts.slice(0, -1).some(({ facts }) => facts.artifacts));
      if (!(found instanceof Error || found.length || hasEarlier)) return null;
      const extras = hasEarlier && linkButton(allAttempts ? "Hide earlier attempts" : "Show earlier attempts", toggle);
      return titledSection(
        { title: "Artifacts", titleId: "artifacts-title", class: "artifacts", extras },
        found instanceof Error
          ? el("p", { class: "quiet" }, `Could not list them: ${found.message}`)
          : lists(run, found),
      );
    },
  };
}

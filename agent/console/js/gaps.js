// The time that no run has covered, by job and cause, each with its backfill and its dismissal.
import { askToDismiss } from "./dialogs.js";
import { el, problemEntry } from "./dom.js";
import { count, dataText, sentence, withCode } from "./format.js";
import { jobsOfEntry, keysOf } from "./keys.js";
import { backfill } from "./repair.js";
import { guardedButton, lacks } from "./rights.js";
import { badge, fullName, fullyNamed } from "./states.js";
import { firstOf, jobLink } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["UncoveredView"]} Entry */

const NAMED = 4; // readers in a line

/** The newest gap of an entry, on the clock of its job. @param {Entry} entry */
function newestGap({ gaps, zone }) {
  const clock = new Intl.DateTimeFormat("en-GB", {
    weekday: "short",
    day: "numeric",
    month: "short",
    hour: "2-digit",
    minute: "2-digit",
    timeZone: zone,
  });
  const { start, end } = gaps[gaps.length - 1];
  const [from, to] = [start, end].map((at) => clock.format(Date.parse(at)).replaceAll(",", ""));
  return `${from} to ${to} (${zone})`;
}

/** Open the plan of the entry's command. @param {Entry} entry @param {string} name */
function load({ project, data, remedy, ...entry }, name) {
  const upstream = remedy?.options.some(({ option }) => option === "upstream") ?? false;
  const jobs = jobsOfEntry(entry).map((job) => `${project}/${job}`);
  backfill(`Backfill ${name}`, { jobs, upstream }, [data.from, data.to]);
}

/** @param {Entry} entry @param {string} name */
function dismiss({ project, data, ...entry }, name) {
  const jobs = jobsOfEntry(entry);
  askToDismiss({
    title: `Dismiss gaps in ${name}`,
    effect: "Dismisses the job's current gaps on these days. The data will remain missing.",
    selection: { project, jobs, uncovered: true, from: data.from, to: data.to },
    done: "Dismissed the gaps.",
  });
}

/** @param {Entry} entry */
function line(entry) {
  const { readers } = entry;
  const name = `${fullName(entry)}, ${dataText(entry.data)}`;
  /** @param {string} text @param {(entry: Entry, name: string) => void} open @param {string | null} look */
  const button = (text, open, look) => {
    const click = () => open(entry, name);
    return guardedButton(lacks("operator", entry), text, click, {
      key: text,
      class: look,
      "aria-label": `${text} ${name}`,
    });
  };
  return problemEntry({
    key: `${entry.project}/${jobsOfEntry(entry)[0]}/${entry.cause}`,
    badge: badge("uncovered"),
    what: [
      el("p", {}, fullyNamed({ ...entry, name: entry.job }), keysOf(entry)),
      el("p", { class: "soft reason" }, withCode(sentence(entry.why))),
      el("p", { class: "soft small" }, entry.gap_count > 1 ? "Latest gap: " : "Gap: ", newestGap(entry)),
      readers.length > 0 &&
        el("p", { class: "soft small" }, "Read by ", firstOf(readers.slice(0, NAMED).map(jobLink), readers.length)),
      entry.advice.map((text) => el("p", { class: "soft small" }, withCode(sentence(text)))),
    ],
    since: [el("p", {}, dataText(entry.data)), el("p", { class: "quiet small" }, count(entry.gap_count, "gap"))],
    actions: [
      entry.command && button("Backfill", load, "first"),
      entry.dismiss_command && button("Dismiss", dismiss, null),
    ],
  });
}

/** The entries of a list of gaps. @param {import("./problems.js").Problems} answer */
export const gapLines = (answer) => answer.uncovered.map(line);

// The part of the run form that starts a run at a later time.
import { el, formField } from "./dom.js";
import { DAY, HOUR, MINUTE, ZONE, dateAndClock, now } from "./format.js";
import { local } from "./params.js";

const AHEAD_MAX = 31 * DAY;
const CLOCK_CHANGES = [HOUR / 2, HOUR]; // by how much a time zone turns its clocks back

/** The collapsed field for the start time, unless the job cannot start later. @param {any} spec */
export const startField = (spec) =>
  !spec.state &&
  spec.schedule.interval !== "@continuous" &&
  el(
    "details",
    { class: "rare" },
    el("summary", {}, "Start later"),
    formField(
      "Start time",
      el("input", { type: "datetime-local", name: "start" }),
      el("small", {}, `In your time zone, ${ZONE}. The run uses the code that is applied now.`),
    ),
  );

/** Return the form's start time, or null for now. Throws if the run cannot have it. @param {HTMLFormElement} form */
export function startTime(form) {
  if (form.start?.validity.badInput) throw new Error("Complete the start time, or clear it.");
  const written = form.start?.value;
  if (!written) return null;
  const moment = new Date(written).getTime();
  if (moment < now() - MINUTE) throw new Error("The start time is in the past.");
  if (!(moment <= now() + AHEAD_MAX)) throw new Error("A run can start at most 31 days from now.");
  if (local(moment) !== written || CLOCK_CHANGES.some((change) => local(moment + change) === written))
    throw new Error(`A clock change in ${ZONE} skips or repeats that time. Choose another start time.`);
  if (form.scope?.value) throw new Error("Only a single job can start later.");
  if (form.wait?.checked) throw new Error("A run that starts later cannot wait for its dependencies.");
  return moment;
}

/** Name a start time in the form's summary. @param {number | null} moment */
export const startText = (moment) => (moment === null ? "" : ` on ${dateAndClock(moment)} (${ZONE})`);

// The alerts that have not reached their endpoint, each with Resend.
import { part, post } from "./api.js";
import { say } from "./dialogs.js";
import { el, problemEntry } from "./dom.js";
import { count, time } from "./format.js";
import { guardedButton, lacks } from "./rights.js";
import { session } from "./session.js";
import { badge, fullName, fullyNamed } from "./states.js";

/** @typedef {import("./session.js").Schemas["UndeliveredAlertView"]} Alert */

/** The entries of a list of undelivered alerts. @param {import("./problems.js").Problems} answer */
export const undeliveredLines = (answer) => (answer.undelivered_alerts ?? []).map(line);

/** @param {Alert} one */
function line(one) {
  const button = guardedButton(lacks("operator", one), "Resend", () => resend(one), {
    "aria-label": `Resend the alerts of ${fullName(one)} to ${one.endpoint}`,
  });
  return problemEntry({
    key: `undelivered ${one.events[0]}`,
    badge: badge("failed"),
    what: [
      el("p", {}, fullyNamed({ ...one, name: one.job })),
      el("p", { class: "soft reason" }, `Not delivered to ${one.endpoint}: ${one.error}`),
    ],
    since: [el("p", {}, count(one.count, "alert")), el("p", { class: "quiet small" }, time(one.since))],
    actions: button,
  });
}

/** @param {Alert} one */
async function resend(one) {
  try {
    for (const id of one.events) await post(`/events/${part(id)}/retry`);
    say(`Resending ${count(one.events.length, "alert")} to ${one.endpoint}.`);
    session.refresh();
  } catch (error) {
    say(/** @type {Error} */ (error).message);
  }
}

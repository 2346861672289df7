// The failed callbacks of DAGs, each with Dismiss.
import { askToDismiss } from "./dialogs.js";
import { el, problemEntry } from "./dom.js";
import { time } from "./format.js";
import { withOutput } from "./problems.js";
import { guardedButton, lacks } from "./rights.js";
import { badge, fullName, fullyNamed, runPath } from "./states.js";

/** @typedef {import("./session.js").Schemas["FailedCallbackView"]} Callback */

/** The entries of a list of failed callbacks. @param {import("./problems.js").Problems} answer */
export const callbackLines = (answer) => answer.failed_callbacks.map(line);

/** @param {Callback} one */
function line(one) {
  const button = guardedButton(lacks("operator", one), "Dismiss", () => dismiss(one), {
    "aria-label": `Dismiss failed callbacks for ${fullName(one)}`,
  });
  return problemEntry({
    key: `callback ${one.run}`,
    badge: badge("failed"),
    what: [
      el("p", {}, fullyNamed({ ...one, name: one.job }, runPath(one.run))),
      el("p", { class: "soft reason" }, `${one.callback}: `, withOutput(one)),
    ],
    since: [el("p", {}, "1 callback"), el("p", { class: "quiet small" }, time(one.failed_at))],
    actions: button,
  });
}

/** @param {Callback} one */
function dismiss(one) {
  askToDismiss({
    title: `Dismiss failed callbacks for ${fullName(one)}`,
    effect: "These callbacks will not be retried. New failures will still appear here.",
    selection: { project: one.project, jobs: [one.job], callbacks: true },
    done: "Dismissed the callbacks.",
  });
}

// Dialogs: confirmations that say what an action does, the list of keys; and messages.
import { post } from "./api.js";
import { actionButton, at, draw, el, formField, linkButton } from "./dom.js";
import { withCommands } from "./format.js";
import { session } from "./session.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {Child | {told: Child, possible: boolean}} Effect */

/** @type {Map<string, Child>} */
const notices = new Map();
/** Show a message until it is replaced or closed. @param {string} name @param {Child} text null removes it */
export function notice(name, text) {
  if (text) notices.set(name, text);
  else notices.delete(name);
  draw(
    at("notices"),
    [...notices].map(([key, message]) =>
      el(
        "div",
        { class: "notice", key },
        typeof message === "string" ? withCommands(message) : message,
        " ",
        key === "connection" || key === "paused" ? null : linkButton("Close", () => notice(key, null)),
      ),
    ),
  );
}
/** @param {Child} text */
export const say = (text) => notice("done", text);

/**
 * Ask before an action. `effect` is drawn again whenever the form changes. The dialog stays open if the action fails.
 * @param {object} options
 * @param {string} options.title
 * @param {string} options.word the button
 * @param {boolean} [options.wide]
 * @param {Child | Promise<Child>} [options.body]
 * @param {(form: HTMLFormElement) => Effect | Promise<Effect>} options.effect what will happen; throws if nothing can
 * @param {(form: HTMLFormElement) => Promise<Child>} options.act returns the message afterwards
 */
export function ask({ title, word, wide, body, effect, act }) {
  const told = el("div", { class: "effect", "aria-live": "polite" }, "…");
  const failure = el("p", { class: "failure", role: "alert", hidden: true });
  const yes = el("button", { class: "first" }, word);
  const form = el(
    "form",
    { method: "dialog" },
    el("h2", {}, title),
    told,
    failure,
    el(
      "div",
      { class: "last" },
      actionButton("Close", () => box.close()),
      yes,
    ),
  );
  const box = el("dialog", { "aria-label": title, class: wide && "wide" }, form);
  const filled = Promise.resolve(body).then((fields) => {
    told.before(...el("div", {}, fields).childNodes);
    /** @type {HTMLElement | null} */ (form.querySelector("input:not([type=number], :disabled)"))?.focus();
  });
  let asked = 0;
  let acting = false; // a change to the form must not enable the button meanwhile
  const tell = async () => {
    const mine = (asked += 1);
    yes.disabled = true;
    /** @type {Child} */
    let text;
    let possible = true;
    try {
      await filled;
      const found = await effect(form);
      ({ told: text, possible } = found instanceof Object && "told" in found ? found : { told: found, possible });
    } catch (error) {
      text = withCommands(/** @type {Error} */ (error).message);
      possible = false;
    }
    if (mine !== asked) return;
    draw(told, text);
    yes.disabled = !possible || acting;
  };
  form.addEventListener("input", tell);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    yes.disabled = true;
    failure.hidden = true;
    acting = true;
    try {
      const done = await act(form);
      box.close();
      if (done) say(done);
    } catch (error) {
      draw(failure, withCommands(/** @type {Error} */ (error).message));
      failure.hidden = false;
      yes.disabled = false;
    }
    acting = false;
  });
  box.addEventListener("close", () => box.remove());
  document.body.append(box);
  box.showModal();
  tell();
  return box;
}

/** A checkbox or a radio button. @param {import("./dom.js").Props} props @param {Child} text @param {Child} [help] */
export const check = (props, text, help) =>
  el(
    "label",
    { class: "tick" },
    el("input", { type: "checkbox", ...props }),
    el("span", {}, text),
    help && el("small", {}, help),
  );
/** @param {boolean} required @param {string} [help] */
export const reasonField = (required, help = "Recorded in the audit log") =>
  formField(
    "Reason",
    el("input", { name: "reason", required, maxlength: 400, autocomplete: "off" }),
    el("small", {}, help),
  );

/**
 * Ask for a reason, and dismiss some problems.
 * @param {{title: string, effect: string, selection: object, done: string}} options `selection` is the request's body
 */
export const askToDismiss = ({ title, effect, selection, done }) =>
  ask({
    title,
    word: "Dismiss",
    body: reasonField(true),
    effect: () => effect,
    act: async (form) => {
      await post("/problems/dismiss", { ...selection, reason: form.reason.value });
      session.refresh();
      return done;
    },
  });

const KEYS = [
  ["/", "Search jobs, tables and runs"],
  ["g o", "Overview"],
  ["g d", "Days"],
  ["g t", "Tables"],
  ["g j", "Jobs"],
  ["g u", "Runs"],
  ["g g", "Graph"],
  ["g r", "Backfills"],
  ["g c", "Cluster"],
  ["↑ ↓ ← →", "Move in a grid, timeline or graph"],
  ["Esc", "Close a dialog or the search"],
  ["?", "Show this list"],
];
export function showKeys() {
  showDialog(
    { "aria-labelledby": "keys-title" },
    el("h2", { id: "keys-title" }, "Keyboard shortcuts"),
    el(
      "dl",
      { class: "keys" },
      KEYS.map(([key, does]) => [
        el(
          "dt",
          {},
          key.split(" ").map((one) => [el("kbd", {}, one), " "]),
        ),
        el("dd", {}, does),
      ]),
    ),
    el("div", { class: "last" }, el("button", {}, "Close")),
  );
}

/**
 * Show a modal dialog that its submit button closes.
 * @param {import("./dom.js").Props} props @param {...Child} content
 */
export function showDialog(props, ...content) {
  const box = el("dialog", props, el("form", { method: "dialog" }, content));
  box.addEventListener("close", () => box.remove());
  document.body.append(box);
  box.showModal();
  return box;
}

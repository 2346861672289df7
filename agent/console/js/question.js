// The form that answers one question. It is built once, so it keeps what was typed and the attempt that was shown.
import { Problem, part, post } from "./api.js";
import { check, reasonField } from "./dialogs.js";
import { actionButton, draw, el, formField, own } from "./dom.js";
import { listed, time } from "./format.js";
import { asText, parse, stringify } from "./json.js";
import { lacks } from "./rights.js";
import { paramField } from "./params.js";
import { session } from "./session.js";

/** @typedef {import("./session.js").Schemas["ApprovalView"]} Question */

const BUTTONS = 4; // more options are a list
const NAMED = 5;

/** Who may decide, and until when. @param {Question} question */
export const deciders = ({ by, until }, most = NAMED) => [
  `${by.length ? listed(by, most) : "Any operator"} can respond until `,
  time(until),
];

/** The type of a job's param whose field suits a JSON schema. @param {any} schema @param {unknown} value */
function typeOf(schema, value) {
  const given = typeof value === "bigint" ? "integer" : typeof (value ?? "");
  const [type, ...others] = [schema.type ?? given].flat().filter((one) => one !== "null");
  if (others.length || !["string", "integer", "number", "boolean"].includes(type)) return "json";
  return schema.format === "date" && /^(\d{4}-\d\d-\d\d)?$/.test(asText(value ?? "")) ? "date" : type;
}

/** Return the field of a param. @param {string} name @param {Record<string, any>} param */
function fieldOf(name, param) {
  const [value, schema] = [param.value ?? null, param.schema ?? {}];
  const type = typeOf(schema, value);
  const nullable = schema.type ? [schema.type].flat().includes("null") : value === null;
  /** @type {unknown[] | null} */
  const values = Array.isArray(schema.enum) ? schema.enum : type === "boolean" ? [true, false] : null;
  const choices = values && new Map([...(nullable ? [null] : []), ...values].map((one) => [asText(one ?? ""), one]));
  const text = type === "json" && !choices ? stringify(value, 2) : asText(value);
  const given = value === null || (choices && !choices.has(text)) ? null : text;
  const kind = choices ? { type: "string", choices: [...choices.keys()] } : { type };
  const input = paramField(name, { ...kind, default: given, description: "", required: !nullable }, false);
  input.required ||= !nullable && !choices && type !== "string";
  const first = input.value;
  return {
    name,
    input,
    isChanged: () => input.value !== first,
    read() {
      const typed = input.value;
      if (choices) return choices.get(typed);
      if (type === "string" || type === "date") return typed || (nullable ? null : "");
      if (!typed.trim()) return null;
      if (type === "json") return parse(typed);
      if (/^[+-]?\d+$/.test(typed.trim())) return BigInt(typed);
      return Number.isFinite(+typed) ? +typed : typed; // the agent refuses the text
    },
    node: formField(
      [asText(schema.title ?? name), input.required && el("span", { class: "quiet" }, " (required)")],
      input,
      param.description && el("small", {}, param.description),
      type === "json" && !choices && el("small", {}, "Enter JSON"),
    ),
  };
}

/**
 * Return the options as a list, if they need one, and the buttons.
 * @param {Question} question @param {(options: string[]) => void} send
 */
function controlsOf({ options, multiple, defaults }, send) {
  /** @param {string} text @param {boolean} isFirst @param {() => string[]} chosen */
  const button = (text, isFirst, chosen) => {
    // The second half of a double click may have been meant for what was here before.
    const click = (/** @type {MouseEvent} */ event) => event.detail < 2 && send(chosen());
    return actionButton(text, click, { class: isFirst && "first" });
  };
  if (!multiple && options.length <= BUTTONS)
    return { buttons: options.map((one) => button(one, one === (defaults[0] ?? "Approve"), () => [one])) };
  const type = multiple ? "checkbox" : "radio";
  const boxes = options.map((one) => check({ type, name: "option", checked: defaults.includes(one) }, one));
  return {
    list: el(
      "fieldset",
      { class: "field" },
      el("legend", {}, multiple ? "Choose one or more" : "Choose one"),
      el("div", { class: "field choices" }, boxes),
    ),
    buttons: button("Send", true, () => options.filter((_, place) => boxes[place].querySelector(":checked"))),
  };
}

/** @param {Question} question @param {(newer: Question) => void} replace shows a later question of its instance */
export function questionForm(question, replace) {
  let outcome = ""; // of this user's answer
  let sending = false;
  const fields = Object.entries(question.params).map(([name, param]) => fieldOf(name, param));
  const { list, buttons } = controlsOf(question, send);
  const inputs = el(
    "fieldset",
    {},
    fields.map((field) => field.node),
    list,
    reasonField(false, "Optional. Recorded in the audit log"),
    el("div", { class: "row" }, buttons),
  );
  const status = el("p", { class: "soft reason", role: "status" });
  const failure = el("p", { class: "failure reason", role: "alert" });
  const title = `Approval request from ${question.instance}`;
  const node = el(
    "form",
    // Enter in a field decides nothing.
    { class: "question why", "aria-label": title, tabindex: -1, on: { submit: (event) => event.preventDefault() } },
    el("h2", {}, title),
    el("p", { class: "asked" }, question.text),
    inputs,
    failure,
    status,
  );

  /** @param {string[]} options */
  async function send(options) {
    if (sending) return;
    draw(failure, !options.length && "Choose an option.");
    const changed = fields.filter((field) => field.isChanged()); // the others keep their exact defaults
    const checked = options.join() === "Reject" ? changed : fields;
    if (!options.length || !checked.every((field) => field.input.reportValidity())) return;
    const params = Object.fromEntries(changed.map((field) => [field.name, field.read()]));
    sending = true;
    try {
      const sent = { options, params, reason: node.reason.value, attempt: question.attempt };
      await post(`/runs/${question.run}/instances/${part(question.instance)}/decision`, sent);
      outcome = `Your response was recorded: ${listed(options)}.`;
    } catch (error) {
      draw(failure, /** @type {Error} */ (error).message);
      if (error instanceof Problem && error.code === "not_asking") outcome = "Your response was not recorded.";
    }
    sending = false;
    if (outcome) node.focus({ preventScroll: true }); // its button is about to be disabled
    session.redraw();
    session.refresh();
  }

  return {
    node: own(node),
    /** @param {Question | undefined} current what its instance asks now */
    update(current) {
      const isOpen = !outcome && current?.attempt === question.attempt;
      inputs.disabled = !isOpen || !current.may_decide;
      if (isOpen) {
        const why = current.by.length
          ? "You are not an approver"
          : lacks("operator", current) || "You do not have permission to respond";
        return draw(status, deciders(current, Infinity), ".", !current.may_decide && el("b", {}, ` ${why}.`));
      }
      const newer = current && current.attempt > question.attempt && current;
      draw(
        status,
        el("b", {}, outcome || (sending ? "Sending…" : "This request is no longer pending.")),
        " ",
        newer && actionButton("Show the new request", () => replace(newer)),
      );
    },
  };
}

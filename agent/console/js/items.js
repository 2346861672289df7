// The instances of a run with `for_each`: their names with their values, and which of many items come first.
import { clipped, now } from "./format.js";
import { asText } from "./json.js";

/** @typedef {import("./session.js").Schemas["InstanceView"]} Instance */

const URGENT = ["failed", "unknown", "running", "up_for_retry", "scheduled", "cancelled"];

/** The value of an item as text. That of a function's list is known by its label. @param {Instance} one */
function textOf({ item }) {
  const isElement = item instanceof Object && Object.keys(item).sort().join() === "hash,label,position";
  return asText(isElement ? /** @type {any} */ (item).label : item);
}
/** The value of an item, on one line. @param {Instance} item */
export const valueOf = (item) =>
  (clipped(textOf(item).replace(/\s+/g, " "), 120) || '""') + (item.dropped ? ", dropped" : "");
/** A key of a JSON object, with its value as far as that is not a list or an object. */
const FIELD = /("(?:[^"\\]|\\.)*"):\s*("(?:[^"\\]|\\.)*"|[^\s,{}[\]"]+)/g;
/** Return the fields of an item that is a map. A function's label can end mid-value. @param {Instance} item */
function fieldsOf(item) {
  const text = textOf(item);
  const found = text.startsWith("{") ? [...text.matchAll(FIELD)] : [];
  return found.map(([, key, value]) => `${key.slice(1, -1)}=${value.replace(/^"(.*)"$/, "$1")}`);
}
/**
 * Return short labels for items, by their names. A map shows only the fields that differ between its task's items.
 * @param {Instance[]} instances
 */
export function briefValues(instances) {
  /** @type {Map<string, string>} */
  const briefs = new Map();
  for (const task of instances.filter((instance) => instance.items)) {
    const items = instances.filter((instance) => instance.item_of === task.name);
    const fields = items.map(fieldsOf);
    const common = new Set(fields[0]?.filter((field) => fields.every((own) => own.includes(field))));
    items.forEach((item, place) => {
      const differing = fields[place].filter((field) => !common.has(field));
      if (differing.length) briefs.set(item.name, differing.join(", ") + (item.dropped ? ", dropped" : ""));
      else if (common.size && items.length > 1) briefs.set(item.name, item.name);
    });
  }
  return briefs;
}
/** "shell", or "shell.1 (Italy)" for an item. @param {Instance} one */
export const label = (one) => (one.item_of ? `${one.name} (${valueOf(one)})` : one.name);

/** Return a function that gives the label for the name of an instance. @param {Instance[]} instances */
export function labels(instances) {
  const known = new Map(instances.map((one) => [one.name, label(one)]));
  return (/** @type {string} */ name) => known.get(name) ?? name;
}

/** A number that is lowest for what has failed, and next for what runs. @param {Instance} one */
export const urgency = (one) =>
  URGENT.includes(one.state) && !one.dropped ? URGENT.indexOf(one.state) : URGENT.length;

/** Return the items among the instances, the most urgent first. @param {Instance[]} instances */
export const urgentItems = (instances) =>
  instances.filter((one) => one.item_of).sort((one, other) => urgency(one) - urgency(other));

/** The milliseconds that the attempts of an instance have run. @param {Instance} one */
export const worked = (one) =>
  one.attempts.reduce(
    (sum, { started_at: start, finished_at: end }) =>
      sum + (start ? (end ? Date.parse(end) : now()) - Date.parse(start) : 0),
    0,
  );

/** Return the instances with each item after its task. @param {Instance[]} instances @param {Instance[]} items */
export const withItems = (instances, items) =>
  instances.filter((one) => !one.item_of).flatMap((one) => [one, ...items.filter((item) => item.item_of === one.name)]);

/** Whether the name of an instance or its value has a text. @param {Instance} item @param {string} wanted */
export const has = (item, wanted) =>
  `${item.name} ${item.item_of ? textOf(item) : ""}`.toLowerCase().includes(wanted.toLowerCase());

/** Whether it is the generated instance that asks before a step. It has no process. @param {Instance} one */
export const isApproval = (one) => one.hook_type === "approval";

/** Whether its `when` was false, and it has never started. @param {Instance} one */
export const isConditionalSkip = (one) =>
  one.state === "skipped" && one.reason === "condition" && one.attempts.every((attempt) => !attempt.started_at);

/** Whether an instance has output. A task with `for_each` leaves that to its items. @param {Instance} one */
export const hasLog = (one) =>
  one.attempts.length > 0 && typeof one.items !== "number" && !isApproval(one) && !isConditionalSkip(one);
/** Whether another run executes this run's batch. @param {{id: string, batch?: string | null}} run */
export const isPassenger = (run) => Boolean(run.batch) && run.batch !== run.id;

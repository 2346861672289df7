// The instances of a run with `for_each`: their names with their values, and which of many items come first.
import { clipped } from "./format.js";
import { asText } from "./json.js";

/** @typedef {import("./session.js").Schemas["InstanceView"]} Instance */

const URGENT = ["failed", "unknown", "running", "up_for_retry", "scheduled", "cancelled"];

/** The value of an item, on one line. @param {Instance} item */
export const valueOf = (item) =>
  (clipped(asText(item.item).replace(/\s+/g, " "), 120) || '""') + (item.dropped ? ", dropped" : "");
/** "shell", or "shell.1 (Italy)" for an item. @param {Instance} one */
export const label = (one) => (one.item_of ? `${one.name} (${valueOf(one)})` : one.name);

/** Return a function that gives the label for the name of an instance. @param {Instance[]} instances */
export function labels(instances) {
  const known = new Map(instances.map((one) => [one.name, label(one)]));
  return (/** @type {string} */ name) => known.get(name) ?? name;
}

/** Return the items among the instances: those that failed first, then those that run. @param {Instance[]} instances */
export function urgentItems(instances) {
  /** @param {Instance} one */
  const rank = (one) => (URGENT.includes(one.state) && !one.dropped ? URGENT.indexOf(one.state) : URGENT.length);
  return instances.filter((one) => one.item_of).sort((one, other) => rank(one) - rank(other));
}

/** Return the instances with each item after its task. @param {Instance[]} instances @param {Instance[]} items */
export const withItems = (instances, items) =>
  instances.filter((one) => !one.item_of).flatMap((one) => [one, ...items.filter((item) => item.item_of === one.name)]);

/** Whether the name or the value of an item has a text. @param {Instance} item @param {string} wanted */
export const has = (item, wanted) => `${item.name} ${asText(item.item)}`.toLowerCase().includes(wanted.toLowerCase());

/** Whether an instance has output. A task with `for_each` leaves that to its items. @param {Instance} one */
export const hasLog = (one) => one.attempts.length > 0 && typeof one.items !== "number";

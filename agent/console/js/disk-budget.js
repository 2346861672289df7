// The disk budget on the cluster page: how full each agent's limits are, and what each namespace stores.
import { el, plainTable, titledSection } from "./dom.js";
import { bytes, count } from "./format.js";
import { badge } from "./states.js";

/** @typedef {import("./session.js").Schemas["StorageView"]} Storage */

const LIMITS = { disk: "Disk", values_max: "values-max", artifacts: "Artifacts", uploads: "Uploads" };
const KINDS = { result: "Results", upload: "Uploads", artifact: "Artifacts", workspace: "Workspaces" };
const NEAR = 0.8; // the threshold of the PrimeEvictionNear alert

/** Create the section, unless no agent has stored or evicted anything. @param {Storage[]} agents */
export function diskBudget(agents) {
  const namespaces = agents.flatMap(namespaceRows);
  if (!namespaces.length && !agents.some(evictions)) return null;
  return titledSection(
    { title: "Disk budget", titleId: "disk-budget", remark: "Data is evicted early when a limit reaches 100%" },
    table(["Agent", ...Object.values(LIMITS), "Evicted since start"], agents.map(agentRow)),
    namespaces.length > 0 && table(["Agent", "Namespace", ...Object.values(KINDS)], namespaces),
  );
}

/** @param {string[]} titles @param {Parameters<typeof plainTable>[1]} rows */
function table(titles, rows) {
  const heads = titles.map((title) => el("th", { scope: "col" }, title));
  return el("div", { class: "scroll" }, plainTable(heads, rows));
}

/** @param {Storage} agent */
function agentRow(agent) {
  return el(
    "tr",
    { key: agent.agent },
    el("td", {}, el("b", { class: "nowrap" }, agent.agent)),
    Object.keys(LIMITS).map((limit) => el("td", {}, share(agent.used[limit] ?? 0))),
    el("td", {}, evictions(agent) || "None"),
  );
}

/** @param {number} ratio */
function share(ratio) {
  const text = `${Math.round(ratio * 100)}%`;
  return ratio > NEAR ? badge("late", text) : text;
}

/** @param {Storage} agent */
function evictions(agent) {
  const kinds = Object.entries(agent.evictions).filter(([, number]) => number > 0);
  return kinds.map(([kind, number]) => count(number, kind)).join(", ");
}

/** @param {Storage} agent */
function namespaceRows(agent) {
  /** @type {Map<string, Record<string, string>>} */
  const sizes = new Map();
  for (const row of agent.stored) {
    const scope = `${row.project}/${row.namespace}`;
    sizes.set(scope, { ...sizes.get(scope), [row.kind]: bytes(row.size) });
  }
  return [...sizes].map(([scope, byKind]) =>
    el(
      "tr",
      { key: `${agent.agent} ${scope}` },
      el("td", { class: "nowrap" }, agent.agent),
      el("td", {}, scope),
      Object.keys(KINDS).map((kind) => el("td", { class: "nowrap" }, byKind[kind] ?? "0")),
    ),
  );
}

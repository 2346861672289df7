// The nodes of an attempt of the task `dbt`, from its output `details`. It has the failed ones first.
import { get } from "./api.js";
import { showCompiled } from "./compiled-sql.js";
import { el, linkButton, titledSection } from "./dom.js";
import { count, span } from "./format.js";
import { session } from "./session.js";
import { badge } from "./states.js";
import { PAGE, showMore } from "./tabs.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {[id: string, status: string, seconds: number | null, message: string]} Node */

const FIRST = 10; // nodes that are shown until the user asks for more
/** dbt's status as a state and its word. Any other one is a failure. @type {Map<string, [string, string]>} */
const STATES = new Map([
  ["success", ["success", "Built"]],
  ["pass", ["success", "Passed"]],
  ["no-op", ["success", "Unchanged"]],
  ["reused", ["success", "Reused"]],
  ["warn", ["late", "Warning"]],
  ["skipped", ["skipped", "Skipped"]],
]);

/** "test.shop.unique_id.0123456789" → the kind "test" and the name "unique_id". @param {string} id */
export function nodeName(id) {
  const [kind, , ...rest] = id.split(".");
  const name = (kind === "test" && rest.length > 1 ? rest.slice(0, -1) : rest).join(".");
  return { kind: kind.replace("_", " "), name: name || id };
}

/** Whether a node has failed or warned, and is of a kind whose SQL prime keeps. @param {Node} node */
const hasFaultySql = ([id, status]) =>
  /^(model|snapshot|test)\./.test(id) && (status === "warn" || !STATES.has(status));
/** @param {string} run @param {string} node its id @param {string} text */
export function sqlButton(run, node, text) {
  const click = () => showCompiled(nodeName(node).name, get(`/runs/${run}/sql`, { node }));
  return linkButton(text, click);
}

/** @param {Node} node @param {string} run which has its SQL; "" = none */
function row(node, run) {
  const [id, status, seconds, message] = node;
  const [state, text] = STATES.get(status) ?? ["failed", "Failed"];
  const { kind, name } = nodeName(id);
  return el(
    "li",
    { key: id },
    badge(state, text),
    el(
      "span",
      { "data-hint": id },
      name,
      " ",
      el("span", { class: "quiet small" }, kind),
      run && hasFaultySql(node) && [" ", sqlButton(run, id, "SQL")],
    ),
    el("span", { class: "quiet" }, seconds === null ? "" : span(Math.max(seconds, 0.1))),
    message && el("samp", { class: `wide is-${state}` }, message),
  );
}

/** The nodes in outputs; null for those of another task. @param {any} outputs @returns {Node[] | null} */
function nodesIn(outputs) {
  const isNode = (/** @type {any} */ one) =>
    Array.isArray(one) && one.length === 4 && [one[0], one[1], one[3]].every((text) => typeof text === "string");
  const isDbt = typeof outputs?.ran === "number" && Array.isArray(outputs.details) && outputs.details.every(isNode);
  return isDbt && outputs.details.length ? outputs.details : null;
}

export function dbtNodes() {
  let asked = "";
  /** @type {any} */
  let outputs = null;
  let runWithSql = ""; // only a job with MODELS keeps its SQL
  let title = "";
  let wanted = "";
  let most = FIRST;
  function summary(/** @type {Node[]} */ nodes) {
    const own = outputs.ran + outputs.skipped;
    const counts = { failed: outputs.errors, skipped: outputs.skipped, warned: outputs.warned, passed: outputs.passed };
    const told = Object.entries(counts).flatMap(([word, number]) => (number ? [`${number} ${word}`] : []));
    return [
      told.join(", "),
      outputs.nodes > own && `${count(outputs.nodes - own, "node")} ran in earlier attempts or runs`,
      own > nodes.length && `see the log for ${count(own - nodes.length, "more node")}`,
    ]
      .filter(Boolean)
      .join("; ");
  }
  return {
    /**
     * Read the outputs of the attempt that the page shows.
     * @param {string} run @param {{instance: Schemas["InstanceView"], attempt: Schemas["AttemptView"]} | null} shown
     */
    async drawn(run, shown) {
      const has = shown?.attempt.finished_at && shown.instance.type === "task";
      const key = has ? `${run}/${shown.instance.name}/${shown.attempt.number}` : "";
      if (key === asked) return;
      const before = nodesIn(outputs);
      asked = key;
      const query = has && { instance: shown.instance.name, attempt: shown.attempt.number };
      // The tab Outputs says why they cannot be read.
      const found = query ? await get(`/runs/${run}/outputs`, query).catch(() => null) : null;
      if (key !== asked) return;
      outputs = found?.outputs[0]?.outputs ?? null;
      runWithSql = outputs?.results ? run : "";
      title = query && shown.instance.attempts.length > 1 ? `dbt nodes, attempt ${query.attempt}` : "dbt nodes";
      if (before || nodesIn(outputs)) session.redraw();
    },
    /** Return a link to the SQL of the first failed node, if the page shows this instance. @param {string} instance */
    failedSql(instance) {
      const node = asked.startsWith(`${runWithSql}/${instance}/`) && nodesIn(outputs)?.find(hasFaultySql);
      return (
        node && el("span", { class: "place" }, sqlButton(runWithSql, node[0], `SQL for ${nodeName(node[0]).name}`))
      );
    },
    view() {
      const nodes = nodesIn(outputs);
      if (!nodes) return null;
      const many = nodes.length > FIRST;
      const found = nodes.filter(([id]) => !many || id.toLowerCase().includes(wanted));
      const input = (/** @type {any} */ event) => {
        wanted = event.target.value.trim().toLowerCase();
        session.redraw();
      };
      return titledSection(
        { title, titleId: "nodes-title", key: "nodes", class: "nodes", remark: summary(nodes) },
        many &&
          el(
            "div",
            { class: "filters items" },
            el("input", { type: "search", "aria-label": "Find a node", placeholder: "Find a node", on: { input } }),
            el(
              "span",
              { class: "quiet", role: "status" },
              found.length > most
                ? `${most} of ${found.length}, failed and slow ones first`
                : count(found.length, "node"),
            ),
            found.length > most && showMore(() => (most += PAGE)),
          ),
        el(
          "ul",
          { class: "list" },
          found.slice(0, most).map((node) => row(node, runWithSql)),
        ),
      );
    },
  };
}

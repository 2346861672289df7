// The steps of a run as a graph, and which of many steps come first.
import { linkButton, titledSection } from "./dom.js";
import { SECOND, count, span } from "./format.js";
import { isApproval, urgency, worked } from "./items.js";
import { columnsOf } from "./layout.js";
import { session } from "./session.js";
import { linksOf, reached, stageView } from "./stage.js";
import { asks, attemptState, instanceState, word } from "./states.js";

/** @typedef {import("./items.js").Instance} Instance */
/** @typedef {import("./stage.js").Box} Box */

export const MANY = 20; // with more steps the graph folds, and the timeline has only some
const ALIKE = 4; // steps that are folded into one box, at least
const FAILED_ALIKE = 9; // the same for steps that need attention

/** Return the steps among the instances, or the task. @param {Instance[]} instances */
export const stepsOf = (instances) => instances.filter((one) => one.type === "task" && !one.item_of);

/** Return the steps: those that failed first, then those that run, then the slowest. @param {Instance[]} instances */
export const urgentSteps = (instances) =>
  stepsOf(instances)
    .map((step) => ({ step, took: worked(step) }))
    .sort((one, other) => urgency(one.step) - urgency(other.step) || other.took - one.took)
    .map(({ step }) => step);

/** @param {Instance} step @param {boolean} itemAsks whether an item of it is waiting for approval @returns {Box} */
function boxOf(step, itemAsks) {
  const state = itemAsks ? "approval" : instanceState(step);
  const tries = step.attempts.filter((one) => attemptState(one) !== "asked").length;
  const notes = [
    word(state),
    step.items ? count(step.items, "item") : worked(step) > 0 && span(worked(step) / SECOND),
    step.reason === "condition" && "its condition is false",
    tries > 1 && count(tries, "attempt"),
    !step.decides && "does not affect the run's result",
  ];
  const name = step.items ? `${step.name} ×${step.items}` : step.name;
  return { id: step.name, lane: "", name, title: step.name, state, told: notes.filter(Boolean).join(", ") };
}

/**
 * Replace the steps of one column that have the same state by one box.
 * @param {Box[]} boxes @param {import("./layout.js").Edge[]} edges @param {string | null} chosen stays as it is
 * @param {Set<string>} opened the groups that the user has unfolded
 */
function folded(boxes, edges, chosen, opened) {
  const columns = columnsOf(boxes, edges);
  const others = boxes.filter((box) => box.id !== chosen);
  /** @type {Map<string, Box>} */
  const groups = new Map();
  for (const [id, members] of Map.groupBy(others, (box) => `group ${columns.get(box.id)} ${box.state}`)) {
    const { state } = members[0];
    const least = ["failed", "running", "approval"].includes(state) ? FAILED_ALIKE : ALIKE;
    if (opened.has(id) || members.length < least) continue;
    const names = members.slice(0, ALIKE).map((box) => box.title);
    const title = `${names.join(", ")}${members.length > ALIKE ? ", …" : ""}`;
    const name = `${members.length} ${word(state).toLowerCase()}`;
    const group = { id, lane: "", name, title, state, told: "Select to expand", members };
    for (const box of members) groups.set(box.id, group);
  }
  const shownAs = (/** @type {string} */ id) => groups.get(id)?.id ?? id;
  const between = edges.map((edge) => ({ ...edge, job: shownAs(edge.job), on: shownAs(edge.on) }));
  return {
    boxes: [...new Set(boxes.map((box) => groups.get(box.id) ?? box))],
    edges: [...new Map(between.map((edge) => [`${edge.on}/${edge.job}`, edge])).values()],
    shownAs,
  };
}

/** @param {(step: string) => void} choose shows the log of a step */
export function stepGraph(choose) {
  /** @type {Set<string>} */
  const opened = new Set();
  /** @param {string} id */
  function pick(id) {
    if (!id.startsWith("group ")) return choose(id);
    opened.add(id);
    session.redraw();
  }
  function foldAll() {
    opened.clear();
    session.redraw();
  }
  const stage = stageView("Steps", pick, true);
  return {
    /** @param {Instance[]} instances */
    view(instances) {
      const steps = stepsOf(instances).length;
      return (
        steps > 1 &&
        titledSection(
          {
            title: "Steps",
            titleId: "steps-title",
            class: "step-graph",
            remark: count(steps, "step"),
            extras: [opened.size > 0 && linkButton("Collapse", foldAll), steps > MANY && stage.sizes()],
          },
          stage.node,
        )
      );
    },
    /** @param {Instance[]} instances @param {string | null} chosen @param {boolean} byUser whether the user chose it */
    drawn(instances, chosen, byUser) {
      if (stepsOf(instances).length < 2) return;
      const steps = [...stepsOf(instances), ...instances.filter(isApproval)];
      const asking = new Set(instances.filter(asks).map((one) => one.item_of));
      const boxes = steps.map((step) => boxOf(step, asking.has(step.name)));
      const names = new Set(steps.map((step) => step.name));
      const edges = steps.flatMap((step) =>
        step.after.filter((on) => names.has(on)).map((on) => ({ job: step.name, on, inferred: false })),
      );
      if (stepsOf(steps).length <= MANY) return stage.show(boxes, edges, chosen, null, true);
      const found = folded(boxes, edges, chosen, opened);
      const links = linksOf(edges);
      const related = byUser && chosen && names.has(chosen) ? [chosen] : [];
      const line = related.flatMap((id) => [id, ...reached(links.up, id).keys(), ...reached(links.down, id).keys()]);
      const near = line.length ? new Map(line.map((id) => [found.shownAs(id), 1])) : null;
      stage.show(found.boxes, found.edges, chosen, near, true);
    },
    close: stage.close,
  };
}

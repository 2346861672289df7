// The dbt jobs of the graph. Each is a frame around its models, or one box while it is folded.
import { getNewer } from "./api.js";
import { nodeName } from "./dbt.js";
import { actionButton } from "./dom.js";
import { count } from "./format.js";
import { parameters, remember, session } from "./session.js";
import { reached, linksOf } from "./stage.js";
import { jobOf, shortName, tableState } from "./table-names.js";

/** @typedef {import("./session.js").Schemas["JobModelsView"]} Frame */
/** @typedef {Frame["models"][number]} Model */
/** @typedef {import("./stage.js").Box} Box */
/** @typedef {import("./layout.js").Edge} Edge */

/** Return the jobs that the user has folded or unfolded. @param {"folded" | "unfolded"} how */
const chosen = (how) => parameters().get(how)?.split(",") ?? [];
/** @param {string} job `project/job` @param {string} table */
const idOf = (job, table) => `model ${job} ${table}`;
/** Return the table of a model's box, and nothing for another box. @param {string} id */
export const tableOf = (id) => /^model \S+ (.*)$/s.exec(id)?.[1];

/** Return the dbt jobs of a project, by `project/job`. @param {string} project */
export async function readFrames(project) {
  const wanted = { project, folded: parameters().get("folded"), unfolded: parameters().get("unfolded") };
  /** @type {import("./session.js").Schemas["ModelGraphAnswer"] | null} */
  const answer = await getNewer("/model-graph", wanted);
  return new Map(answer?.jobs.map((frame) => [frame.job, frame]));
}

/** Fold a frame, or unfold it. @param {Frame} frame */
export function toggle(frame) {
  const { job } = jobOf(frame.job);
  const folded = chosen("folded").filter((name) => name !== job);
  const unfolded = chosen("unfolded").filter((name) => name !== job);
  (frame.models.length ? folded : unfolded).push(job);
  remember({ folded: folded.join() || null, unfolded: unfolded.join() || null });
  session.refresh();
}

/** Fold all frames, unless the user has chosen for any. @param {Frame[]} frames */
export function foldAll(frames) {
  const open = frames.filter((frame) => frame.models.length);
  if (!open.length || chosen("folded").length || chosen("unfolded").length) return;
  remember({ folded: open.map((frame) => jobOf(frame.job).job).join() });
  session.refresh();
}

/** Return the button that folds and unfolds a frame. @param {Frame} frame */
export function foldButton(frame) {
  const shown = frame.models.length;
  const isCut = shown > 0 && shown < frame.model_count;
  return actionButton(
    [
      `${shown ? "Collapse" : "Expand"} ${jobOf(frame.job).job}: `,
      isCut && `the ${shown} most urgent of `,
      count(frame.model_count, "model"),
      frame.outdated_count > 0 && `, ${frame.outdated_count} out of date`,
    ],
    () => toggle(frame),
    { key: frame.job, class: "chip" },
  );
}

/** Return the look and the word of a model's state. @param {Model} model */
function stateOf(model) {
  if (model.result === "failed") return ["failed", "Failed"];
  if (model.outdated) return ["stale", "Out of date"];
  return tableState(model);
}

/** Return the boxes of a job and of its models. @param {Box} job @param {Frame} [frame] @returns {Box[]} */
function boxesOf(job, frame) {
  if (!frame) return [job];
  if (!frame.models.length)
    return [{ ...job, members: [], told: `${job.told}, ${count(frame.model_count, "model")}. Select to expand` }];
  const models = frame.models.map((model) => {
    const [state, word] = stateOf(model);
    return {
      id: idOf(job.id, model.table),
      lane: job.lane,
      frame: job.id,
      name: nodeName(model.id).name,
      title: shortName(model.table),
      state,
      told: [word, model.kind].filter(Boolean).join(", "),
      note: [model.kind, word.toLowerCase()].filter(Boolean).join(" · "),
    };
  });
  return [job, ...models];
}

/**
 * Return the edges through tables that stand for an edge between two jobs, or for those within one job.
 * @param {Edge} edge @param {Map<string, Frame>} frames @returns {Edge[]}
 */
function throughTables(edge, frames) {
  const written = frames.get(edge.on)?.models ?? [];
  const reading = frames.get(edge.job)?.models ?? [];
  if (!reading.length) {
    const read = written.filter((model) => model.readers.includes(edge.job));
    return read.map((model) => ({ ...edge, on: idOf(edge.on, model.table) }));
  }
  return reading.flatMap((model) => {
    const parents = model.parents.filter((parent) => parent.job === edge.on);
    const starts = parents.map((parent) => (written.length ? idOf(edge.on, parent.table) : edge.on));
    return [...new Set(starts)].map((on) => ({ ...edge, on, job: idOf(edge.job, model.table) }));
  });
}

/**
 * Return a graph of jobs with the models of its frames. A dependency without a common table stays with the jobs.
 * @param {Box[]} jobs @param {Edge[]} between @param {Map<string, Frame>} frames
 */
export function withModels(jobs, between, frames) {
  const boxes = jobs.flatMap((job) => boxesOf(job, frames.get(job.id)));
  const ids = new Set(boxes.map((box) => box.id));
  /** @param {Edge} edge */
  const drawn = (edge) => throughTables(edge, frames).filter((one) => ids.has(one.on) && ids.has(one.job));
  const inner = [...frames.keys()].flatMap((job) => drawn({ job, on: job, inferred: false }));
  const outer = between.flatMap((edge) => {
    const found = drawn(edge);
    return found.length ? found : [edge];
  });
  return { boxes, edges: [...inner, ...outer] };
}

/**
 * Return the boxes that stand out for a selected job: its related jobs, its own models, and those above and below it.
 * @param {string} job @param {Map<string, number>} related @param {Box[]} boxes @param {Edge[]} edges
 */
export function withRelatedModels(job, related, boxes, edges) {
  const links = linksOf(edges);
  const found = new Map([...related, ...reached(links.up, job), ...reached(links.down, job)]);
  for (const box of boxes) if (box.frame === job) found.set(box.id, 0);
  return found;
}

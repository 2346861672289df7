// Places in a graph: columns follow the dependencies, lanes are namespaces. Steps have one unnamed lane.
// A frame is a job with the items within it. It takes several columns, at the top of its lane.
// A vertical graph is the same layout turned on its side: its columns are drawn as rows, and `y` runs to the right.

export const WIDE = 188;
export const TALL = 28;
export const STEP = 236;
export const PAD = 12;
export const FRAME_PAD = 6;
export const FRAMED_TALL = 40;
const GAP = 8;
export const LANE_HEAD = 28;

/** `frame` is the id of the job within which it lies. @typedef {{id: string, lane: string, frame?: string}} Item */
/** @typedef {{job: string, on: string, inferred: boolean}} Edge */
/**
 * The place of an item, or of an edge that passes a column.
 * @typedef {{item: Item | null, column: number, tall: number, y: number, wish: number, from: Spot[], to: Spot[]}} Spot
 */
/** @typedef {Edge & {whole: Spot[]}} Path */
/** It spans some columns. @typedef {Item & {first: number, last: number, top: number, bottom: number}} Frame */

/**
 * Lay out the jobs. An edge that spans several columns reserves space in each, so that it never crosses a job.
 * @param {Item[]} items @param {Edge[]} edges
 * @param {(item: Item) => number} sizeOf the space that a box takes in its column
 * @param {number} laneHead the space before the boxes of a named lane
 */
export function place(items, edges, sizeOf, laneHead) {
  const { depth, frames } = framedColumns(items, edges);
  const inside = edges.filter((edge) => depth.has(edge.on) && depth.has(edge.job) && edge.on !== edge.job);
  // The lanes whose jobs come first are above, so that most edges lead down.
  /** @type {Map<string, number[]>} */
  const depths = new Map();
  for (const item of items) depths.set(item.lane, [...(depths.get(item.lane) ?? []), depth.get(item.id) ?? 0]);
  /** @param {string} lane */
  const mean = (lane) => (depths.get(lane) ?? []).reduce((sum, one) => sum + one, 0) / (depths.get(lane)?.length ?? 1);
  const lanes = [...depths.keys()].sort((one, other) => mean(one) - mean(other) || one.localeCompare(other));
  /** The spots of each column of each area. @type {Map<string, Spot[]>} */
  const slots = new Map();
  /** Return an item's area: a lane, or the head or the body of a frame. @param {Item} item */
  const areaOf = (item) => {
    if (item.frame) return `body ${item.frame}`;
    return frames.has(item.id) ? `head ${item.id}` : `lane ${item.lane}`;
  };
  /** @param {string} area @param {number} column @param {Item | null} item @param {number} height @returns {Spot} */
  const put = (area, column, item, height) => {
    const key = `${area}/${column}`;
    const spot = { item, column, tall: height, y: 0, wish: 0, from: [], to: [] };
    slots.set(key, [...(slots.get(key) ?? []), spot]);
    return spot;
  };
  /** @type {Map<string, Spot>} */
  const spots = new Map();
  for (const item of items) spots.set(item.id, put(areaOf(item), depth.get(item.id) ?? 0, item, sizeOf(item)));
  /** Within a frame, the edges from one item share their way. @type {Map<string, Spot>} */
  const shared = new Map();
  /** Return where an edge passes a column. @param {Spot} start @param {Spot} end @param {number} column */
  const passage = (start, end, column) => {
    const [from, to] = /** @type {Item[]} */ ([start.item, end.item]);
    const framed = [from, to].find((item) => {
      const frame = frames.get(item.frame ?? item.id);
      return frame && frame.first <= column && column <= frame.last;
    });
    if (!framed) {
      const nearer = column - start.column < end.column - column ? from : to;
      return put(`lane ${nearer.lane}`, column, null, 4);
    }
    const key = `${from.id} ${areaOf(framed)}/${column}`;
    const spot = shared.get(key) ?? put(areaOf(framed), column, null, 4);
    shared.set(key, spot);
    return spot;
  };
  /** @type {Path[]} */
  const paths = [];
  for (const edge of inside) {
    const start = /** @type {Spot} */ (spots.get(edge.on));
    const end = /** @type {Spot} */ (spots.get(edge.job));
    if (end.column <= start.column) continue; // part of a circle
    const via = [];
    for (let column = start.column + 1; column < end.column; column += 1) via.push(passage(start, end, column));
    const whole = [start, ...via, end];
    whole.slice(1).forEach((spot, index) => {
      spot.from.push(whole[index]);
      whole[index].to.push(spot);
    });
    paths.push({ ...edge, whole });
  }
  const columns = Math.max(0, ...depth.values()) + 1;
  /** Stack the spots of an area, and return where they end. @param {string} area @param {number[]} tops by column */
  const stack = (area, tops) => {
    const bottoms = tops.map((next, column) => {
      for (const spot of slots.get(`${area}/${column}`) ?? []) {
        spot.y = next;
        next += spot.tall + GAP;
      }
      return next;
    });
    return Math.max(...bottoms);
  };
  /** @param {number} y @returns {number[]} */
  const level = (y) => Array(columns).fill(y);
  const framesByLane = Map.groupBy(frames.values(), (frame) => frame.lane);
  /** @type {Map<string, [number, number]>} */
  const heights = new Map();
  const settle = () => {
    let y = PAD;
    for (const lane of lanes) {
      const free = level(y + (lane ? laneHead : 0));
      for (const frame of framesByLane.get(lane) ?? []) {
        frame.top = Math.max(...free.slice(frame.first, frame.last + 1));
        const belowHead = stack(`head ${frame.id}`, level(frame.top + FRAME_PAD));
        frame.bottom = stack(`body ${frame.id}`, level(belowHead + GAP));
        free.fill(frame.bottom + GAP, frame.first, frame.last + 1);
      }
      const bottom = stack(`lane ${lane}`, free);
      heights.set(lane, [y, bottom + 4]);
      y = bottom + PAD;
    }
    return y;
  };
  settle();
  /** @param {Spot} spot */
  const middle = (spot) => spot.y + spot.tall / 2;
  const fromLeft = [...slots.values()].sort((one, other) => one[0].column - other[0].column);
  for (let round = 0; round < 16; round += 1) {
    for (const here of round % 2 ? fromLeft.toReversed() : fromLeft) {
      for (const spot of here) {
        const near = round % 2 ? spot.to : spot.from;
        const all = near.length ? near : [...spot.to, ...spot.from];
        spot.wish = all.length ? all.reduce((sum, one) => sum + middle(one), 0) / all.length : middle(spot);
      }
      here.sort((one, other) => one.wish - other.wish);
      if (here.some((spot) => spot.item?.frame)) settle(); // long columns find an order only one after the other
    }
    settle();
  }
  return { spots, paths, lanes, frames, heights, columns, height: settle() };
}

/** Return the column of each item, and the frames by their ids. @param {Item[]} items @param {Edge[]} edges */
function framedColumns(items, edges) {
  const byFrame = Map.groupBy(items, (item) => item.frame);
  const jobs = byFrame.get(undefined) ?? [];
  const heads = jobs.filter((job) => byFrame.has(job.id));
  const inner = new Map(heads.map(({ id }) => [id, columnsOf(byFrame.get(id) ?? [], edges)]));
  /** @param {string} id */
  const widthOf = (id) => Math.max(0, ...(inner.get(id)?.values() ?? [])) + 1;
  const jobOf = new Map(items.map((item) => [item.id, item.frame ?? item.id]));
  const between = edges.map((edge) => ({ ...edge, job: jobOf.get(edge.job) ?? "", on: jobOf.get(edge.on) ?? "" }));
  const depth = columnsOf(jobs, between, widthOf);
  /** @type {Map<string, Frame>} */
  const frames = new Map();
  for (const { id, lane } of heads) {
    const first = depth.get(id) ?? 0;
    frames.set(id, { id, lane, first, last: first + widthOf(id) - 1, top: 0, bottom: 0 });
    for (const [member, column] of inner.get(id) ?? []) depth.set(member, first + column);
  }
  return { depth, frames };
}

/**
 * Return the column of each item: behind all that it depends on.
 * @param {Item[]} items @param {Edge[]} edges @param {(id: string) => number} widthOf the columns that an item takes
 */
export function columnsOf(items, edges, widthOf = () => 1) {
  /** @type {Map<string, string[]>} */
  const above = new Map(items.map((item) => [item.id, []]));
  for (const edge of edges) if (above.has(edge.on) && edge.on !== edge.job) above.get(edge.job)?.push(edge.on);
  /** @type {Map<string, number>} */
  const depth = new Map();
  /** @param {string} id @returns {number} */
  function columnOf(id) {
    const known = depth.get(id);
    if (known !== undefined) return known;
    depth.set(id, 0); // ends circles
    const own = Math.max(0, ...(above.get(id) ?? []).map((on) => columnOf(on) + widthOf(on)));
    depth.set(id, own);
    return own;
  }
  for (const item of items) columnOf(item.id);
  return depth;
}

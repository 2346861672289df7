// Places in a graph: columns follow the dependencies, lanes are namespaces. Steps have one unnamed lane.

export const WIDE = 188;
export const TALL = 28;
export const STEP = 252;
export const PAD = 12;
const GAP = 8;
const LANE_HEAD = 28;

/** @typedef {{id: string, lane: string}} Item */
/** @typedef {{job: string, on: string, inferred: boolean}} Edge */
/**
 * @typedef {{item: Item | null, lane: string, column: number, tall: number, y: number, wish: number, from: Spot[], to:
 * Spot[]}} Spot
 */
/** @typedef {Edge & {whole: Spot[]}} Path */

/**
 * Lay out the jobs. An edge that spans several columns reserves space in each, so that it never crosses a job.
 * @param {Item[]} items @param {Edge[]} edges @param {number} tall the height of a box
 */
export function place(items, edges, tall) {
  const depth = columnsOf(items, edges);
  const inside = edges.filter((edge) => depth.has(edge.on) && depth.has(edge.job) && edge.on !== edge.job);
  // The lanes whose jobs come first are above, so that most edges lead down.
  /** @type {Map<string, number[]>} */
  const depths = new Map();
  for (const item of items) depths.set(item.lane, [...(depths.get(item.lane) ?? []), depth.get(item.id) ?? 0]);
  /** @param {string} lane */
  const mean = (lane) => (depths.get(lane) ?? []).reduce((sum, one) => sum + one, 0) / (depths.get(lane)?.length ?? 1);
  const lanes = [...depths.keys()].sort((one, other) => mean(one) - mean(other) || one.localeCompare(other));
  /** @type {Map<string, Spot[]>} */
  const slots = new Map();
  /** @param {Spot} spot */
  const put = (spot) => {
    const key = `${spot.lane}/${spot.column}`;
    slots.set(key, [...(slots.get(key) ?? []), spot]);
    return spot;
  };
  /** @type {Map<string, Spot>} */
  const spots = new Map();
  for (const item of items)
    spots.set(
      item.id,
      put({ item, lane: item.lane, column: depth.get(item.id) ?? 0, tall, y: 0, wish: 0, from: [], to: [] }),
    );
  /** @type {Path[]} */
  const paths = [];
  for (const edge of inside) {
    const start = /** @type {Spot} */ (spots.get(edge.on));
    const end = /** @type {Spot} */ (spots.get(edge.job));
    if (end.column <= start.column) continue; // part of a circle
    const via = [];
    for (let column = start.column + 1; column < end.column; column += 1) {
      via.push(
        put({
          item: null,
          lane: column - start.column < (end.column - start.column) / 2 ? start.lane : end.lane,
          column,
          tall: 4,
          y: 0,
          wish: 0,
          from: [],
          to: [],
        }),
      );
    }
    const whole = [start, ...via, end];
    whole.slice(1).forEach((spot, index) => {
      spot.from.push(whole[index]);
      whole[index].to.push(spot);
    });
    paths.push({ ...edge, whole });
  }
  const columns = Math.max(0, ...depth.values()) + 1;
  /** @type {Map<string, [number, number]>} */
  let heights = new Map();
  const settle = () => {
    let y = PAD;
    heights = new Map();
    for (const lane of lanes) {
      const top = y;
      const head = lane ? LANE_HEAD : 0;
      let bottom = top + head + tall;
      for (let column = 0; column < columns; column += 1) {
        let next = top + head;
        for (const spot of slots.get(`${lane}/${column}`) ?? []) {
          spot.y = next;
          next += spot.tall + GAP;
        }
        bottom = Math.max(bottom, next);
      }
      heights.set(lane, [top, bottom + 4]);
      y = bottom + PAD;
    }
    return y;
  };
  settle();
  /** @param {Spot} spot */
  const middle = (spot) => spot.y + spot.tall / 2;
  for (let round = 0; round < 16; round += 1) {
    for (const here of slots.values()) {
      for (const spot of here) {
        const near = round % 2 ? spot.to : spot.from;
        const all = near.length ? near : [...spot.to, ...spot.from];
        spot.wish = all.length ? all.reduce((sum, one) => sum + middle(one), 0) / all.length : middle(spot);
      }
      here.sort((one, other) => one.wish - other.wish);
    }
    settle();
  }
  return { spots, paths, lanes, heights, columns, height: settle() };
}

/** Return the column of each item. @param {Item[]} items @param {Edge[]} edges */
export function columnsOf(items, edges) {
  /** @type {Map<string, string[]>} */
  const above = new Map(items.map((item) => [item.id, []]));
  for (const edge of edges) if (above.has(edge.on) && edge.on !== edge.job) above.get(edge.job)?.push(edge.on);
  /** @type {Map<string, number>} */
  const depth = new Map();
  for (const item of items) deepen(item.id, above, depth);
  return depth;
}

/**
 * Set the column of a job: behind all that it depends on.
 * @param {string} id
 * @param {Map<string, string[]>} above
 * @param {Map<string, number>} depth
 * @returns {number}
 */
function deepen(id, above, depth) {
  const known = depth.get(id);
  if (known !== undefined) return known;
  depth.set(id, 0); // ends circles
  const own = Math.max(-1, ...(above.get(id) ?? []).map((on) => deepen(on, above, depth))) + 1;
  depth.set(id, own);
  return own;
}

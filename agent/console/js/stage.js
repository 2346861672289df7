// A graph of boxes and arrows that scrolls and zooms: the jobs of a project, or the steps of a run.
import { actionButton, draw, el, own, roving, svg } from "./dom.js";
import { shortened } from "./format.js";
import { health } from "./keys.js";
import { FRAMED_TALL, FRAME_PAD, LANE_HEAD, PAD, STEP, TALL, WIDE, place } from "./layout.js";
import { icon, looks } from "./states.js";

/** @typedef {import("./layout.js").Edge} Edge */
/**
 * A box. `title` is its whole name, `told` its state in words, and `members` those that it stands for. A `round` one
 * is of another kind than the rest. `days` are its last days of data, each with its class, sign and words.
 * A box within the `frame` of another has a `note` as its second line.
 * @typedef {{id: string, lane: string, name: string, title: string, state: string, told: string, members?: unknown[],
 * round?: boolean, frame?: string, note?: string, days?: {kind: string, sign: string, told: string}[],
 * keys?: import("./keys.js").Keys | null}} Box
 */

export const LETTERS = 22;
const NOTE_LETTERS = 26;
const READABLE = 0.85; // the smallest automatic zoom; a larger picture scrolls
const ROW_GAP = 32; // between the rows of a vertical graph
const HEIGHT_MIN = 420; // of a graph that fills the window
/** The arrow keys of a vertical graph, as those of a horizontal one. @type {Record<string, string>} */
const TURNED = { up: "left", down: "right", left: "up", right: "down" };
const DAYS_TALL = 20; // what the days add to the height of a box

/**
 * Lay out a graph from left to right, or from top to bottom if only that is readable in the available width.
 * @param {Box[]} boxes @param {Edge[]} edges @param {number} tall the height of a job's box @param {number} room
 */
function arranged(boxes, edges, tall, room) {
  const across = place(boxes, edges, (box) => (box.frame ? FRAMED_TALL : tall), LANE_HEAD);
  const width = PAD * 2 + (across.columns - 1) * STEP + WIDE;
  const horizontal = { ...across, width, isVertical: false, first: PAD, step: STEP, long: WIDE };
  if (width * READABLE <= room) return horizontal;
  const down = place(boxes, edges, () => WIDE, PAD);
  if (down.height * READABLE > room) return horizontal;
  const long = Math.max(tall, FRAMED_TALL);
  const first = PAD + LANE_HEAD;
  const step = long + ROW_GAP;
  const height = first + (down.columns - 1) * step + long + PAD;
  return { ...down, width: down.height, height, isVertical: true, first, step, long };
}

/**
 * @param {string} title @param {(id: string) => void} pick is called with the box that the user selects
 * @param {boolean} [keepsSize] for a graph within a page: it stays horizontal, and its zoom does not follow the
 * selection. Otherwise the graph fills the window.
 */
export function stageView(title, pick, keepsSize = false) {
  const stage = own(el("div", { class: "stage" }));
  let zoom = 0;
  let drawn = "";
  let again = () => {};
  let centre = () => {}; // moves the selected box to the middle, if it belongs there
  let lastWidth = 0;

  /**
   * @param {Box[]} shown @param {Edge[]} between those of other boxes are left out
   * @param {string | null} chosen the selected box
   * @param {Map<string, number> | null} near the boxes that stand out
   * @param {boolean} centred whether a new selection moves to the middle
   */
  function show(shown, between, chosen, near, centred) {
    again = () => show(shown, between, chosen, near, centred);
    if (!stage.isConnected) drawn = "";
    const ids = new Set(shown.map((item) => item.id));
    const inside = between.filter((edge) => ids.has(edge.on) && ids.has(edge.job));
    // The room includes the side panel, so that selecting a job does not turn the graph.
    const room = keepsSize ? Infinity : (stage.parentElement?.clientWidth ?? 0);
    const signature = JSON.stringify([
      shown.map((item) => [item.id, item.told, item.name, item.days]),
      chosen,
      !near,
      inside,
      room,
    ]);
    if (signature === drawn || !stage.clientWidth) return;
    const moved = JSON.parse(drawn || "[[],null]");
    const fresh = moved[1] !== chosen || moved[0].length !== shown.length || (!keepsSize && moved[4] !== room);
    drawn = signature;
    const tall = TALL + (shown.some((item) => item.days?.length) ? DAYS_TALL : 0);
    const plan = arranged(shown, inside, tall, room);
    const { isVertical, width, height } = plan;
    /** Return [x, y]. Dependencies run `along` the graph. @param {number} along @param {number} across */
    const point = (along, across) => (isVertical ? [across, along] : [along, across]);
    /** @param {string} kind @param {number[]} corner @param {number[]} size @param {number} rx */
    const area = (kind, [x, y], [width, height], rx) => svg("rect", { class: kind, x, y, width, height, rx });
    /** @param {number} column */
    const along = (column) => plan.first + column * plan.step;
    /** @param {import("./layout.js").Item | null} item */
    const heightOf = (item) => (item?.frame ? FRAMED_TALL : tall);
    const lanes = plan.lanes.filter(Boolean).map((lane) => {
      const [top, bottom] = /** @type {[number, number]} */ (plan.heights.get(lane));
      const name = isVertical ? { x: top + PAD, y: PAD + 12 } : { class: "pinned", x: PAD, y: top + 17 };
      return [
        area("lane", point(4, top - 2), point((isVertical ? height : width) - 8, bottom - top), 6),
        svg("text", name, lane),
      ];
    });
    const frames = [...plan.frames.values()].map(({ first, last, top, bottom }) => {
      const size = point((last - first) * plan.step + plan.long + 2 * FRAME_PAD, bottom - top);
      return area("frame", point(along(first) - FRAME_PAD, top), size, 8);
    });
    const lines = plan.paths.map((path) => {
      const [start, ...rest] = path.whole;
      let from = along(start.column) + (isVertical ? heightOf(start.item) : WIDE);
      let level = start.y + start.tall / 2;
      let line = `M${point(from, level)}`;
      for (const spot of rest) {
        const to = along(spot.column) - (spot.item ? 6 : 0);
        const next = spot.y + spot.tall / 2;
        const bend = Math.max(20, (to - from) / 2);
        line += `C${point(from + bend, level)} ${point(to - bend, next)} ${point(to, next)}`;
        level = next;
        from = spot.item ? to : to + plan.long;
        if (!spot.item) line += `L${point(from, level)}`;
      }
      const lit = near ? (near.has(path.on) && near.has(path.job) ? " lit" : " dim") : "";
      return [
        svg("path", { class: `edge${path.inferred ? " read" : ""}${lit}`, d: line }),
        svg("path", { class: `arrow${lit}`, d: `M${point(from + 6, level)}l${point(-7, -3.5)} ${point(0, 7)}z` }),
      ];
    });
    const nodes = shown.map((item) => {
      const spot = /** @type {import("./layout.js").Spot} */ (plan.spots.get(item.id));
      const keys = item.keys ? health(item.keys) : "";
      const letters = LETTERS - keys.length;
      const label = item.name.length > letters ? shortened(item.name, letters - 2) : item.name;
      return svg(
        "g",
        {
          key: item.id,
          class: `node is-${looks(item.state)}${near && !near.has(item.id) ? " dim" : ""}`,
          transform: `translate(${point(along(spot.column), spot.y)})`,
          role: "button",
          "data-id": item.id,
          "aria-current": item.id === chosen ? "true" : null,
          "aria-label": `${item.name}: ${item.told}`,
          "data-hint": `${item.title}\n${item.told}`,
        },
        (item.members || keys) &&
          svg("rect", { class: "box", x: 3.5, y: 3.5, width: WIDE - 1, height: tall - 1, rx: 5 }),
        svg("rect", {
          class: "box",
          x: 0.5,
          y: 0.5,
          width: WIDE - 1,
          height: heightOf(item) - 1,
          rx: item.round ? TALL / 2 : 5,
        }),
        icon(item.state || "none", { x: 7, y: 7, width: 14, height: 14 }),
        svg("text", { x: 28, y: 18.5 }, label),
        keys && svg("text", { class: "note", x: WIDE - 8, y: 18.5, "text-anchor": "end" }, keys),
        item.note && svg("text", { class: "note", x: 28, y: 33 }, shortened(item.note, NOTE_LETTERS)),
        item.days?.map(({ kind, sign, told }, place) =>
          svg(
            "g",
            { class: `day ${kind}`, transform: `translate(${28 + 22 * place} ${TALL - 2})`, "data-hint": told },
            svg("rect", { width: 20, height: 15, rx: 3 }),
            svg("text", { x: 10, y: 11.5 }, sign),
          ),
        ),
      );
    });
    draw(
      stage,
      svg(
        "svg",
        {
          viewBox: `0 0 ${width} ${height}`,
          role: "group",
          "aria-label": `${title}. Use the arrow keys to follow dependencies.`,
        },
        lanes,
        frames,
        lines,
        nodes,
      ),
    );
    if (!zoom || (fresh && !keepsSize)) fit();
    else size(zoom);
    const middle = centred && chosen && plan.spots.get(chosen);
    centre = () => {
      if (!middle) return;
      const [x, y] = point(along(middle.column), middle.y);
      stage.scrollTo((x + WIDE / 2) * zoom - stage.clientWidth / 2, y * zoom - stage.clientHeight / 2);
    };
    if (fresh) centre();
    roving(stage, ".node", (from, key, all) => {
      const way = isVertical ? TURNED[key] : key;
      const id = /** @type {any} */ (from).dataset.id;
      const here = /** @type {import("./layout.js").Spot} */ (plan.spots.get(id));
      const column = [...plan.spots.values()]
        .filter((spot) => spot.column === here.column)
        .sort((one, other) => one.y - other.y);
      const to =
        way === "left"
          ? here.from[0]
          : way === "right"
            ? here.to[0]
            : column[column.indexOf(here) + (way === "up" ? -1 : 1)];
      let next = to;
      while (next && !next.item) next = way === "left" ? next.from[0] : next.to[0];
      return all.find((one) => /** @type {any} */ (one).dataset.id === next?.item?.id);
    });
  }
  /** @param {number} to */
  function size(to) {
    zoom = Math.min(2, Math.max(0.3, to));
    const picture = stage.firstElementChild;
    const [, , width, height] = (picture?.getAttribute("viewBox") ?? "0 0 0 0").split(" ").map(Number);
    picture?.setAttribute("width", String(width * zoom));
    picture?.setAttribute("height", String(height * zoom));
    keepLaneNames();
  }
  /** Keep the names of the lanes in view, because the boxes leave out their namespace. */
  function keepLaneNames() {
    for (const name of stage.querySelectorAll(".pinned")) name.setAttribute("x", String(PAD + stage.scrollLeft / zoom));
  }
  stage.addEventListener("scroll", keepLaneNames);
  /** Fit the graph to the window, but keep the text readable. */
  function fit() {
    const [, , width, height] = (stage.firstElementChild?.getAttribute("viewBox") ?? "0 0 1 1").split(" ").map(Number);
    const below = innerHeight - (keepsSize ? 204 : stage.getBoundingClientRect().top + scrollY + PAD);
    const room = Math.max(HEIGHT_MIN, below);
    if (!keepsSize) stage.style.maxHeight = `${room}px`;
    const whole = Math.min(stage.clientWidth / width, room / height);
    size(Math.min(keepsSize ? 1 : 1.3, Math.max(READABLE, whole)));
  }
  stage.addEventListener("click", (event) => {
    const node = /** @type {any} */ (event.target).closest(".node");
    if (node) pick(node.dataset.id);
  });
  stage.addEventListener("keydown", (event) => {
    const node = /** @type {any} */ (event.target).closest(".node");
    if (!node || (event.key !== "Enter" && event.key !== " ")) return;
    event.preventDefault();
    pick(node.dataset.id);
  });
  const watcher = new ResizeObserver(() => {
    const isResized = lastWidth > 0 && stage.offsetWidth > 0 && stage.offsetWidth !== lastWidth;
    lastWidth = stage.offsetWidth || lastWidth;
    if (!drawn || isResized) again();
    if (isResized) centre();
  });
  watcher.observe(stage);
  const sizes = () =>
    el(
      "div",
      { class: "row", role: "group", "aria-label": "Zoom" },
      actionButton("−", () => size(zoom / 1.2), { "aria-label": "Zoom out" }),
      actionButton("Fit", fit),
      actionButton("+", () => size(zoom * 1.2), { "aria-label": "Zoom in" }),
    );
  const isTooWide = () => stage.scrollWidth > stage.clientWidth + 1;
  return { node: stage, show, sizes, isTooWide, close: () => watcher.disconnect() };
}

/** Return the neighbours of each node, in both directions. @param {{job: string, on: string}[]} edges */
export function linksOf(edges) {
  /** @type {Record<"up" | "down", Map<string, string[]>>} */
  const links = { up: new Map(), down: new Map() };
  /** @param {Map<string, string[]>} way @param {string} from @param {string} to */
  const add = (way, from, to) => way.get(from)?.push(to) ?? way.set(from, [to]);
  for (const { job, on } of edges) {
    add(links.up, job, on);
    add(links.down, on, job);
  }
  return links;
}

/** Return the nodes that links lead to, with their distances. @param {Map<string, string[]>} way @param {string} id */
export function reached(way, id) {
  const found = new Map([[id, 0]]);
  for (const [from, steps] of found) {
    for (const to of way.get(from) ?? []) if (!found.has(to)) found.set(to, steps + 1);
  }
  found.delete(id);
  return found;
}

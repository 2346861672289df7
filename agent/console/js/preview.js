// Previews of artifacts. Their content is untrusted and this page holds a token, so it only becomes text or pixels.
import { download } from "./api.js";
import { showDialog } from "./dialogs.js";
import { actionButton, draw, el, plainTable } from "./dom.js";
import { bytes, clipped, count } from "./format.js";

/** @typedef {{path: string, size: number, masked: boolean}} Stored */

const BYTES_MAX = 5 * 1024 ** 2;
const ROWS_MAX = 1000; // below the header
const COLUMNS_MAX = 50;
const CELL_MAX = 500; // characters
const PIXELS_MAX = 2000; // on each side
const IMAGE = /\.(png|jpe?g|gif|webp|bmp|avif)$/i;
const BINARY = /\.(xlsx?|docx?|pptx?|ods|pdf|zip|gz|tgz|bz2|xz|zst|tar|parquet|feather|pkl|db|sqlite|duckdb)$/i;

/** @param {Stored} file */
export const canPreview = (file) => (IMAGE.test(file.path) ? file.size <= BYTES_MAX : !BINARY.test(file.path));
/** @param {string} text */
const note = (text) => el("p", { class: "quiet small" }, text);
/** @param {import("./dom.js").Child} content */
const frame = (content) => el("div", { class: "frame", tabindex: 0, role: "group", "aria-label": "Content" }, content);

/** @param {string} address @param {Stored} file @param {() => unknown} keep downloads it */
export async function showPreview(address, file, keep) {
  const place = el("div", { class: "content" }, note("Loading…"));
  const dialog = showDialog(
    { class: "preview", "aria-labelledby": "preview-title" },
    el("h2", { id: "preview-title" }, el("bdi", {}, file.path)),
    place,
    el(
      "div",
      { class: "last" },
      actionButton("Download", () => [dialog.close(), keep()]),
      el("button", {}, "Close"),
    ),
  );
  const isCut = file.size > BYTES_MAX;
  try {
    const data = await download(address, isCut ? { first: BYTES_MAX } : {});
    draw(
      place,
      await (IMAGE.test(file.path) ? image(data, file.path) : textual(data, file.path)),
      isCut && note(`The preview is limited to the first ${bytes(BYTES_MAX)} of ${bytes(file.size)}.`),
      file.masked && note("Secrets in this file are masked."),
    );
  } catch (error) {
    draw(place, note(`Could not show this file: ${/** @type {Error} */ (error).message}`));
  }
}

/** A canvas needs no URL, so the file can never be opened as a document. @param {Blob} data @param {string} path */
async function image(data, path) {
  const bitmap = await createImageBitmap(data);
  const scale = Math.min(1, PIXELS_MAX / Math.max(bitmap.width, bitmap.height));
  const [width, height] = [bitmap.width, bitmap.height].map((side) => Math.ceil(side * scale));
  const canvas = el("canvas", { width, height, role: "img", "aria-label": path });
  canvas.getContext("2d")?.drawImage(bitmap, 0, 0, width, height);
  bitmap.close();
  return frame(canvas);
}

/** @param {Blob} data @param {string} path */
async function textual(data, path) {
  const content = await data.arrayBuffer();
  const other = note("This file is binary, or is not UTF-8. Download it to open it.");
  let text;
  try {
    text = new TextDecoder("utf-8", { fatal: true }).decode(content, { stream: true }); // it can end within a character
  } catch {
    return other;
  }
  if (text.includes("\0")) return other;
  if (!text.trim()) return note("This file is empty.");
  return /\.[ct]sv$/i.test(path) ? table(text) : frame(el("pre", {}, text));
}

/** @param {string} text */
function table(text) {
  const [head = [], ...rows] = records(text, ROWS_MAX + 2);
  const columns = Math.max(head.length, ...rows.map((row) => row.length));
  /** @param {"th" | "td"} tag @param {string[]} row */
  const cells = (tag, row) => row.slice(0, COLUMNS_MAX).map((cell) => el(tag, {}, clipped(cell, CELL_MAX)));
  return [
    frame(
      plainTable(
        cells("th", head),
        rows.slice(0, ROWS_MAX).map((row) => el("tr", {}, cells("td", row))),
      ),
    ),
    note(
      (rows.length > ROWS_MAX ? `The first ${count(ROWS_MAX, "row")}` : count(rows.length, "row")) +
        (columns > COLUMNS_MAX ? `, and ${COLUMNS_MAX} of ${count(columns, "column")}` : ""),
    ),
  ];
}

/** Parse CSV (RFC 4180). The header shows the delimiter. @param {string} text @param {number} most */
function records(text, most) {
  const header = text.split("\n", 1)[0].replace(/"[^"]*"/g, "");
  const [delimiter] = [",", ";", "\t"].sort((one, other) => header.split(other).length - header.split(one).length);
  const field = new RegExp(`(?:"([^"]*(?:""[^"]*)*)")?([^${delimiter}\r\n]*)(${delimiter}|\r\n?|\n|$)`, "y");
  /** @type {string[][]} */
  const found = [];
  let row = [];
  while (found.length < most && (field.lastIndex < text.length || row.length)) {
    const [, quoted = "", plain, end] = /** @type {RegExpExecArray} */ (field.exec(text));
    row.push(quoted.replaceAll('""', '"') + plain);
    if (end === delimiter) continue;
    if (row.length > 1 || row[0]) found.push(row);
    row = [];
  }
  return found;
}

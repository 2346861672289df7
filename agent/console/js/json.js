// JSON with exact integers: one that a number cannot hold is a BigInt.
// Older browsers give a reviver no source text, so such an integer passes through JSON as a marked string.

const MARK = `integer-${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`; // no user's text begins with it
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g; // strings and numbers
const LONG = /(?:^|[\s:,[])-?\d{16}/;

/** @param {string} token */
const marked = (token) => (/^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARK}${token}"` : token);

/** Return the value of a JSON text. @param {string} text @returns {any} */
export function parse(text) {
  if (!LONG.test(text)) return JSON.parse(text);
  return JSON.parse(text.replace(TOKENS, marked), (_key, value) =>
    typeof value === "string" && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value,
  );
}

/** Return a value as JSON. @param {unknown} value @param {number} [indent] */
export function stringify(value, indent) {
  const text = JSON.stringify(value, (_key, one) => (typeof one === "bigint" ? `${MARK}${one}` : one), indent);
  return text.replace(MARKED, "$1");
}

/** Return a user's value for reading: a string as it is, anything else as JSON. @param {unknown} value */
export const asText = (value) => (typeof value === "string" ? value : stringify(value));

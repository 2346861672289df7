// Terminal output: colours become classes, everything else that is no text is dropped.

const ESCAPE = "\u001b";
// Colours and other CSI sequences; OSC sequences, such as titles; and the rest.
const SEQUENCES = /(\u001b\[[0-9;?]*[ -/]*[@-~]|\u001b\][^\u0007\u001b]*(?:\u0007|\u001b\\)|\u001b[@-Z\\^_])/;

/** Return the parts of a line with their classes. @param {string} line @returns {{text: string, classes: string}[]} */
export function pieces(line) {
  const found = [];
  /** @type {string[]} */
  let classes = [];
  for (const part of rewritten(line).split(SEQUENCES)) {
    if (!part.startsWith(ESCAPE)) {
      if (part) found.push({ text: part, classes: classes.join(" ") });
      continue;
    }
    if (!part.startsWith(`${ESCAPE}[`) || !part.endsWith("m")) continue;
    for (const code of part.slice(2, -1).split(";").map(Number)) {
      const colour = code >= 90 && code <= 97 ? code - 60 : code;
      if (code === 0) classes = [];
      else if (code === 22) classes = classes.filter((name) => name !== "a1" && name !== "a2");
      else if (code === 39) classes = classes.filter((name) => !name.startsWith("a3"));
      else if (colour === 1 || colour === 2) classes = [...classes, `a${colour}`];
      else if (colour >= 31 && colour <= 36)
        classes = [...classes.filter((name) => !name.startsWith("a3")), `a${colour}`];
    }
  }
  return found;
}
/** A progress bar writes over its line: the last state counts. @param {string} line */
function rewritten(line) {
  const whole = line.replace(/\r+$/, "");
  return whole.slice(whole.lastIndexOf("\r") + 1);
}

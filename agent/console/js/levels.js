// The level of each line of output, as far as its text says it.
import { pieces } from "./ansi.js";

export const [DEBUG, INFO, WARNING, ERROR] = [0, 1, 2, 3];
const HEAD = 100; // characters in which a logger writes the level
/** @type {Record<string, number>} */
const NAMES = {
  debug: DEBUG,
  info: INFO,
  warn: WARNING,
  warning: WARNING,
  error: ERROR,
  critical: ERROR,
  fatal: ERROR,
};
const NAME = Object.keys(NAMES).join("|");
const SHOUTED = new RegExp(`\\b(${NAME.toUpperCase()})\\b`);
const LABELLED = new RegExp(`(?:^(?=\\w+:)|\\[|\\blevel"?[=:] ?"?)(${NAME})\\b`, "i"); // error: …, [info], level=warn
const RAISED = /^(?:Traceback \(most recent call last\)|[\w.]*(?:Error|Exception)(?::|$))/;

/**
 * Return a function that gives the lines of one attempt their levels, in order. An indented line continues the one
 * before it, and a traceback lasts to its exception. Any other line is a warning on stderr, and else information.
 */
export function levelReader() {
  /** The last line of each stream. @type {Record<string, {level: number, inTraceback: boolean}>} */
  const last = {};
  /** @template {{stream: string, text: string}} T @param {T} line */
  return (line) => {
    const head = pieces(line.text.slice(0, 2 * HEAD))
      .reduce((all, piece) => all + piece.text, "")
      .slice(0, HEAD);
    const before = last[line.stream];
    const continues = /^(?:\s|$)/.test(head);
    const named = NAMES[(head.match(SHOUTED) ?? head.match(LABELLED))?.[1].toLowerCase() ?? ""];
    let level = named ?? (line.stream === "stderr" ? WARNING : INFO);
    if (before?.inTraceback || RAISED.test(head)) level = ERROR;
    else if (before && continues && named === undefined) level = before.level;
    last[line.stream] = { level, inTraceback: continues ? before?.inTraceback : head.startsWith("Traceback (") };
    return { ...line, level };
  };
}

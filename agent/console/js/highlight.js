// Source text as lines of pieces with classes. It knows comments, strings, numbers and keywords, and no grammar.

const QUOTED = String.raw`"(?:\\.|[^"\\\n])*"?|'(?:\\.|[^'\\\n])*'?`;
const NUMBER = String.raw`\b\d[\d_.]*\b`;
const ACTION = String.raw`\{\{[^{}\n]*\}\}`; // of a template
/** @param {string} list */
const words = (list) => String.raw`\b(?:${list.replaceAll(" ", "|")})\b`;

/** The patterns of classes, by language. The first match wins. @type {Record<string, Record<string, string>>} */
const LANGUAGES = {
  python: {
    comment: "#.*",
    string: String.raw`(?:\b[rbfRBF]{1,2})?(?:"""[^]*?(?:"""|(?![^]))|'''[^]*?(?:'''|(?![^]))|${QUOTED})`,
    title: String.raw`(?<=\b(?:def|class) )\w+|@[\w.]+`,
    keyword: words(
      "False None True and as assert async await break class continue def del elif else except finally for from " +
        "global if import in is lambda nonlocal not or pass raise return try while with yield",
    ),
    number: NUMBER,
  },
  sql: {
    comment: String.raw`--.*|/\*[^]*?(?:\*/|(?![^]))`,
    title: ACTION,
    string: "'[^']*'?",
    keyword: words(
      "all alter and as asc begin between by case cast commit create cross default delete desc distinct drop else " +
        "end except exists false filter from full group having if in inner insert intersect interval into is join " +
        "left like limit merge not null on or order outer over partition qualify replace returning right select set " +
        "table then true truncate union update using values view when where with",
    ),
    number: NUMBER,
  },
  shell: {
    comment: String.raw`(?<!\S)#.*`,
    title: String.raw`${ACTION}|\$\w+|\$\{[^{}\n]*\}`,
    string: QUOTED,
    keyword: words("case do done elif else esac exit export fi for function if in return then until while"),
  },
  yaml: {
    comment: String.raw`(?<!\S)#.*`,
    keyword: String.raw`(?<=^ {0,80}(?:- )?)[\w.-]+(?=:(?: |$))`,
    title: ACTION,
    string: String.raw`(?<!\w)(?:${QUOTED})`,
  },
};

/** @typedef {{text: string, kind: string}} Piece */

/** Return the pieces of each line. Together they are the text. @param {string} text @param {string} language */
export function highlighted(text, language) {
  /** @type {Piece[][]} */
  const lines = [[]];
  /** @param {string} some @param {string} kind */
  const add = (some, kind) =>
    some.split("\n").forEach((part, place) => {
      if (place) lines.push([]);
      if (part) lines[lines.length - 1].push({ text: part, kind });
    });
  const kinds = Object.entries(LANGUAGES[language] ?? {});
  const pattern = new RegExp(kinds.map(([, one]) => `(${one})`).join("|"), language === "sql" ? "gim" : "gm");
  let end = 0;
  for (const match of kinds.length ? text.matchAll(pattern) : []) {
    add(text.slice(end, match.index), "");
    add(match[0], kinds[match.slice(1).findIndex(Boolean)][0]);
    end = match.index + match[0].length;
  }
  add(text.slice(end), "");
  return text.endsWith("\n") ? lines.slice(0, -1) : lines;
}

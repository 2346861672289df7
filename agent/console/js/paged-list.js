// What the lists of days and of tables share: filters and pages, which are kept in the address.
import { get } from "./api.js";
import { actionButton, el, filterForm, namespaceFilter, searchField } from "./dom.js";
import { parameters, remember, session } from "./session.js";

const PAGE = 100; // rows
const TYPING = 200; // milliseconds without a key before the agent is asked

/** @param {string} text @param {(() => void) | false} click */
export const button = (text, click) => actionButton(text, click || (() => {}), { key: text, disabled: !click });

/**
 * @template Answer
 * @param {string} Thing what a row is, such as "Job"
 * @param {(wanted: Record<string, string | number | null>) => Promise<Answer>} ask requests a page
 * @param {(answer: Answer) => void} take gets the page of the newest request
 * @param {() => void} [changed] is called when a filter or the page changes
 * @param {{size?: number, hasNamespaces?: boolean}} [options]
 */
export function pagedList(Thing, ask, take, changed = () => {}, { size = PAGE, hasNamespaces = true } = {}) {
  const thing = Thing.toLowerCase();
  /** @type {string[]} */
  let namespaces = [];
  let [asked, typing] = [0, 0];
  /** The cursors of the pages that led to this one. @type {string[]} */
  let before = [];

  async function read() {
    const [mine, { project }] = [(asked += 1), session];
    const names = ["namespace", "search", "only_problems", "cursor"];
    const given = Object.fromEntries(names.map((name) => [name, parameters().get(name)]));
    const [answer, jobs] = await Promise.all([
      ask({ ...given, project, limit: size }),
      get("/jobs", { project, limit: 1 }),
    ]);
    if (mine !== asked) return;
    namespaces = hasNamespaces ? jobs.namespaces : [];
    take(answer);
  }
  /** Change the address and stay on the page. @param {Record<string, string | null>} changes */
  function change(changes, pause = 0) {
    remember(changes);
    changed();
    clearTimeout(typing);
    typing = setTimeout(() => read().then(session.redraw, session.refresh), pause);
  }
  /** Change a filter and return to the first page. @param {Record<string, string | null>} changes */
  function filter(changes, pause = 0) {
    before = [];
    change({ ...changes, cursor: null }, pause);
  }

  /** @param {import("./dom.js").Child[]} more */
  function filters(...more) {
    const given = parameters();
    const only = given.has("only_problems");
    return filterForm(
      `${Thing}s`,
      searchField(Thing, `Filter by ${thing} name`, {
        value: given.get("search"),
        on: { input: (event) => filter({ search: event.target.value.trim() }, TYPING) },
      }),
      namespaceFilter(namespaces, given.get("namespace"), filter),
      actionButton("Only missing or stale", () => filter({ only_problems: only ? null : "true" }), {
        class: "chip",
        "aria-pressed": String(only),
      }),
      ...more,
    );
  }
  /** @param {string | null} next the cursor of the next page */
  function pages(next) {
    const cursor = parameters().get("cursor");
    const forward = () => {
      before.push(cursor ?? "");
      change({ cursor: next });
      scrollTo(0, 0);
    };
    return (
      (cursor || next) &&
      el(
        "div",
        { class: "row" },
        button(`Previous ${thing}s`, cursor !== null && (() => change({ cursor: before.pop() ?? null }))),
        button(`Next ${thing}s`, next !== null && forward),
      )
    );
  }

  return { read, change, filter, filters, pages, close: () => clearTimeout(typing) };
}

// How every screen shows a job family: once, naming only the keys that need attention.
import { el } from "./dom.js";
import { fullyNamed, jobPath } from "./states.js";
import { firstOf } from "./table-names.js";

/** @typedef {import("./session.js").Schemas} Schemas */
/** @typedef {Schemas["KeyCounts"]} Keys */

/** How many keys need no attention, such as "498 of 500". @param {Keys} keys */
export const health = ({ healthy, total }) => (total ? `${healthy} of ${total}` : "no keys");
/** A link to one key's job. @param {{project: string, name: string}} family @param {string} key */
export const keyLink = ({ project, name }, key) => el("a", { href: jobPath({ project, name: `${name}.${key}` }) }, key);
/** @param {{project: string, name: string}} family @param {Keys} keys */
export function keySummary(family, keys) {
  const links = keys.attention.map((key) => keyLink(family, key));
  if (!keys.total) return "No active keys";
  return [`${health(keys)} keys healthy`, links.length > 0 && ["; check ", firstOf(links, keys.total - keys.healthy)]];
}
/**
 * The first of `total` jobs with each family once, or null if the agent has merged none.
 * @param {Schemas["JobGroup"][] | undefined} groups
 */
export function groupLinks(groups, total = 0, most = 4) {
  if (!groups?.length) return null;
  const shown = groups.slice(0, most);
  const links = shown.map((one) => el("span", {}, fullyNamed({ ...one, name: one.job }), one.keys && ` (${one.keys})`));
  return firstOf(
    links,
    shown.reduce((rest, one) => rest - one.count + 1, total),
  );
}
/** @typedef {{project?: string, job: string, members?: string[]}} SharedEntry */
/** The jobs that share a gap or a low row count. @param {SharedEntry} entry */
export const jobsOfEntry = ({ job, members }) => (members?.length ? members : [job]);
/** The first keys that share such an entry, if it is a family's. @param {SharedEntry} entry */
export function keysOf({ project = "", job, members = [] }) {
  const links = members.slice(0, 3).map((member) => keyLink({ project, name: job }, member.slice(job.length + 1)));
  return links.length > 0 && [" (", firstOf(links, members.length), ")"];
}

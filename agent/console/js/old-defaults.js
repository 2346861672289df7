// The overview's note about jobs that keep an earlier release's defaults until they are applied again.
import { el, titledSection } from "./dom.js";
import { count, withCode } from "./format.js";
import { session } from "./session.js";
import { jobPath } from "./states.js";

const ADVICE =
  "They run as they did before the upgrade. `prime job apply` lists what would change, and " +
  "`prime job apply --accept-defaults` applies it.";

/** @param {import("./problems.js").Problems} problems */
export function oldDefaults(problems) {
  const all = problems.old_defaults_count;
  if (!all) return null;
  const links = problems.old_defaults.flatMap((path, position) => {
    const [project, name] = path.split("/");
    return [position > 0 && ", ", el("a", { href: jobPath({ project, name }) }, session.project ? name : path)];
  });
  const hidden = all - problems.old_defaults.length;
  return titledSection(
    { title: "Old defaults", titleId: "old-defaults", remark: count(all, "job") },
    el("p", { class: "prose" }, links, hidden > 0 && ` and ${hidden} more`),
    el("p", { class: "prose soft" }, withCode(ADVICE)),
  );
}

// The deployment that stored a job, on the pages of the job and its runs.
import { el } from "./dom.js";
import { time } from "./format.js";

/** @param {import("./session.js").Schemas["StampView"] | null | undefined} stamp */
export const deployment = (stamp) =>
  stamp &&
  el(
    "span",
    {},
    `Deployment ${stamp.number} by ${stamp.by} `,
    time(stamp.at),
    stamp.commit && [", commit ", el("code", {}, stamp.commit.slice(0, 7)), stamp.dirty ? " (dirty)" : ""],
  );

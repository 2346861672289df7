"""What users read about files that a task has left, or that it cannot start with."""

from __future__ import annotations

import json
import posixpath
import re
import shlex
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from agent.file_store.manifest import LIMITS, Entry, Held, largest
from agent.jobspec.check_names import Check
from agent.jobspec.file_entries import WHOLE_PROJECT
from agent.jobspec.keep import covers, journals_of, parents
from prime._contract import OUTPUTS_FILE, STATE_FILE, STATE_KEY
from prime._left_files import NAMED_MAX, named

MEANT_AS_STATE: Final = frozenset({STATE_FILE, OUTPUTS_FILE, f"$JOB_DIR/{OUTPUTS_FILE}"})
HOW_TO_SET_STATE: Final = f'write {{"{STATE_KEY}": {{"KEY": VALUE}}}} to $JOB_DIR/out/{OUTPUTS_FILE}'
WORK_IS_DONE: Final = "Its work is done, so accept this run with `prime run mark` instead of retrying it."
OTHERS_ARE_LEFT: Final = (
    "The rest of its run is not done, so do not mark it. `prime run retry --latest` repeats this task, and continues."
)
NOT_RETRIED: Final = "It is not retried until then, because a retry could repeat its work."
_FILES_COMMAND: Final = re.compile(r"`prime files (get|put|rm)")
_DATED: Final = re.compile(r"\d{4}[-_]?\d\d|(?<![^\W_])20\d\d(?![^\W_])")  # also matches a Unix time
_PLAIN_IN_YAML: Final = re.compile(r"[\w.][\w./-]*", re.ASCII)


def them(paths: Collection[str]) -> str:
    """Return the pronoun for some paths."""
    return "it" if len(paths) == 1 else "them"


def keep_line(entries: Collection[str], more: Collection[str]) -> str:
    """Return the `keep` line that adds some paths to a job's entries."""
    journals = {journal for path in more for journal in journals_of(path)}
    lasting = {_lasting(path.rstrip("/")) for path in more if path not in journals}
    added = _outermost(lasting)
    while len(added) > NAMED_MAX:
        depth = max(path.count("/") for path in added)
        added = _outermost({_folder_of(path) if path.count("/") == depth else path for path in added})
    if not all(path.isprintable() and "*" not in path and "?" not in path for path in added):
        return f"`keep: [{WHOLE_PROJECT}]`"
    paths = [*(entry for entry in entries if not covers(added, entry)), *added]
    return f"`keep: [{', '.join(map(_yaml, paths))}]`"


def _lasting(path: str) -> str:
    """Return a path, or the folder above its first date or year, because later runs will write to other ones."""
    date = _DATED.search(path)
    return _folder_of(path[: date.end()]) if date else path


def _folder_of(path: str) -> str:
    return posixpath.dirname(path) or WHOLE_PROJECT


def _outermost(paths: set[str]) -> list[str]:
    return [WHOLE_PROJECT] if WHOLE_PROJECT in paths else sorted(one for one in paths if paths.isdisjoint(parents(one)))


def _yaml(path: str) -> str:
    return path if _PLAIN_IN_YAML.fullmatch(path) else json.dumps(path, ensure_ascii=False)


def cure(keep: Collection[str] | None, new: Collection[str], edited: Collection[str], *, has_steps: bool) -> str:
    """Return the keys that settle some changes. keep: the job's entries, or None if it cannot keep these paths."""
    paths = [*new, *edited]
    it = them(paths)
    if keep is None:
        parts = [f"If later runs need {it}, use an absolute path, a volume, a database or a bucket."]
    else:
        parts = [f"If later runs need {it}, set {keep_line(keep, paths)}; they will continue from this version."]
    if new and has_steps:
        parts.append(f"If only later steps need {it}, set `workdir: shared`.")
    if new:
        place = "" if keep is not None else " with a path in $JOB_DIR/out"
        parts.append(f"To download {it}, use `artifacts`{place}.")
    checks = ", ".join(check for check, some in ((Check.NEW_FILES, new), (Check.EDITED_FILES, edited)) if some)
    parts.append(f"If {'it is' if len(paths) == 1 else 'they are'} scratch, set `allow: [{checks}]`.")
    return " ".join(parts)


def listed_actions(actions: Mapping[str, Collection[str]]) -> str:
    """Return a phrase such as "left a and changed b". actions: the paths for each verb."""
    return " and ".join(f"{verb} {named(paths)}" for verb, paths in actions.items() if paths)


def not_saved(cause: object, job: str) -> str:
    """Return why the changes under `keep` are held."""
    return f"Its changes to the kept files were not saved, because {cause}. {_manual_release(job)}"


def left_on_agent(paths: Collection[str], agent: str, folder: object) -> str:
    """Return where to find what could not be stored."""
    return f"prime could not store {named(paths)}; the agent {agent} keeps {them(paths)} for a day in {folder}."


def not_held(agent: str, folder: object) -> str:
    """Return where to find the changes of an attempt whose job is gone, or holds another attempt's."""
    return (
        "However, the job was deleted or already holds another attempt's changes, so no later run can get these. "
        f"The agent {agent} keeps them for a day in {folder}."
    )


def given_up(cause: object, agent: str, folder: object) -> str:
    """Return the error of an attempt whose changes can be neither saved nor held."""
    return f"its files were not saved: {cause}. The agent {agent} keeps them for a day in {folder}."


def undecided(job: str, held: Held, paths: Iterable[str], cure: str) -> str:
    """Return why a job with held changes does not start. cure: the keys that would release them."""
    return (
        f"{job} is held, because run {held.run} left changes to {named(list(paths))} that this run would not find. "
        f"{cure} To discard the changes instead, run `prime files rm --held {shlex.quote(job)}`."
    )


def unreleasable(job: str, held: Held, cause: object) -> str:
    """Return why held changes cannot be saved, although the job now keeps their paths."""
    return f"{job} is held, and the changes of run {held.run} cannot be saved, because {cause}. {_manual_release(job)}"


def _manual_release(job: str) -> str:
    return (
        f"Download them with `prime files get --held {shlex.quote(job)}`, upload the right version with "
        f"`prime files put --force`, and release the job with `prime files rm --held {shlex.quote(job)}`."
    )


def deployed_too(paths: Collection[str]) -> str:
    """Return why a task cannot start with both versions of some files."""
    return (
        f"a deploy has added or changed {named(paths)}, and the namespace also keeps {them(paths)}. To use the "
        "project's version, delete the kept one with `prime files rm`. To use the kept one, list the path in "
        ".primeignore, and apply again."
    )


def unreadable(cause: object) -> str:
    """Return why a task can neither get nor save its files."""
    return (
        f"the namespace's kept files cannot be read: {cause}. Restore them from a snapshot, or start over with "
        f"`prime files rm {WHOLE_PROJECT}`."
    )


def for_local_run(message: str) -> str:
    """Return a message as it applies to `--local`."""
    message = message.replace(f" {WORK_IS_DONE}", "").replace(f" {OTHERS_ARE_LEFT}", "")
    return _FILES_COMMAND.sub(r"\g<0> --local", message)


def nearly_full(kept: Mapping[str, Entry], share: float) -> str:
    """Return the warning for the writers of a namespace that is close to its limit."""
    return f"warning: the kept files take {share:.0%} of the namespace's {LIMITS}; the largest are {largest(kept)}"

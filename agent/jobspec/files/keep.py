"""The reader of the `keep` key."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec, Overlap
from agent.jobspec.keep import KEY, VENV, kept_path
from agent.jobspec.limits import ENTRIES_MAX
from agent.jobspec.yaml_document import shorten

_SCRIPTS: Final = ("shell", "python")
_EXPANDED: Final = re.compile(r"^~(/|$)|(^|/)\$[A-Za-z_]|\$\{|\{\{")  # what a shell or a template would replace


def with_keep(job: JobSpec, reader: Reader) -> JobSpec:
    """Return a job with its `keep`, and with the limits that it implies."""
    texts = reader.strings(KEY)
    if len(texts) > ENTRIES_MAX:
        reader.problem(KEY, f"found {len(texts)} entries, but the limit is {ENTRIES_MAX}; list folders instead")
        return job
    if not (texts and reader.check_items(KEY, _entry)):
        return job
    if reader.position(KEY).file != reader.position().file and not _takes_inherited(job):
        return job
    behavior = job.behavior
    for key, contradicts, cure in (
        ("max_active_runs", behavior.max_active_runs not in (None, 1), "1"),
        ("max_active_steps", (behavior.max_active_steps or 1) > 1, "1"),
        ("overlap", behavior.overlap is Overlap.ALLOW, "`queue` or `skip`"),
    ):
        if contradicts:
            message = f"conflicts with `keep`, where each task continues from the previous one; set it to {cure}"
            reader.child("behavior").problem(key, message)
    behavior = replace(behavior, max_active_runs=1, max_active_steps=1)
    return replace(job, keep=tuple(dict.fromkeys(map(_entry, texts))), behavior=behavior)


def _entry(text: str) -> str:
    if "*" in text or "?" in text:
        raise ValueError(f"expected a file or folder, got the pattern {shorten(text)}; list the files, or their folder")
    if _EXPANDED.search(text):
        raise ValueError(
            f"expected a literal path, got {shorten(text)}; `keep` does not expand `~`, variables or templates, so "
            "write the path relative to the task's working directory"
        )
    path = kept_path(text)
    if VENV in path.split("/"):
        raise ValueError(
            f"{VENV} cannot be kept, because a virtual environment works only in the folder where it was created; "
            "list the packages in `requirements`, or create it at an absolute path"
        )
    return path


def _takes_inherited(job: JobSpec) -> bool:
    """Return whether the `keep` of a `this.yaml` applies to a job, judging by the job's own keys."""
    executors = {task.executor or "process" for task in tasks_of(job).values() if task.name in _SCRIPTS}
    return executors == {"process"} and not (job.partitions or job.workdir)

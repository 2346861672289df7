"""The reader of the `workdir` key."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from msgspec import UNSET

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.yaml_document import shorten

KEY: Final = "workdir"
SHARED: Final = "shared"


def with_workdir(job: JobSpec, reader: Reader) -> JobSpec:
    """Return the job with its `workdir`. The job's own key outranks an inherited `workspace: false`, and vice versa."""
    value = reader.string(KEY, "")
    if not value:
        return job
    if value != SHARED:
        hint = (
            f"`{KEY}: {SHARED}` starts all steps in one folder that holds the job's `files`; "
            "to start in a different folder, use `cd` in the script"
        )
        reader.problem(KEY, f"expected `{SHARED}`, got {shorten(value)}", hint=hint)
        return job
    own_file = reader.position().file
    is_inherited = reader.position(KEY).file != own_file
    behavior = reader.child("behavior")
    if behavior.has("workspace") and not job.behavior.workspace:
        if is_inherited:
            return job
        if behavior.position("workspace").file == own_file:
            message = "conflicts with `workspace: false`, because the shared folder is the run's workspace"
            reader.problem(KEY, message, hint="remove one of them")
    return replace(job, workdir=value, inherits_workdir=is_inherited or UNSET)

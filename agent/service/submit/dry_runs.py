"""The rule that a dry run never counts as the run of a tick (P13)."""

from __future__ import annotations

from collections.abc import Container

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.files.params import defaults
from agent.jobspec.instances import has_conditions
from agent.util.text import listed


def refuse_conditional_params(bundle: Bundle, of_entry: Container[str] = ()) -> None:
    """Raise Refusal("invalid") if the run of a tick overrides a param in a job with `when`.

    The param could skip the step that writes the data, and the tick would still count as loaded.
    of_entry: the params that the tick has from its entry of `cron`.
    """
    job = bundle.job
    if not has_conditions(job):
        return
    usual = defaults(job.params)
    given = {name: value for name, value in bundle.params.items() if name not in of_entry}
    overridden = sorted(name for name, value in given.items() if name not in usual or usual[name] != value)
    if overridden:
        text = (
            f"cannot override {listed(overridden)} for a scheduled day of {job.name}: the job uses `when`, "
            "so the day could count as loaded although a step was skipped"
        )
        hint = f"keep the defaults, or start a manual run with `prime job run {job.name} --day DAY --param NAME=VALUE`"
        raise Refusal("invalid", text, 422, hint=hint)

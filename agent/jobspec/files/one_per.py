"""`behavior.one_per`: the params and keys that it works with, and the value that a run has."""

from __future__ import annotations

import unicodedata
from collections.abc import Mapping
from datetime import datetime

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.files.params import Value
from agent.jobspec.files.tickless import has_window
from agent.jobspec.jobspec import JobSpec, Overlap, ParamType
from agent.jobspec.yaml_document import nearest, shorten


def check_one_per(job: JobSpec, reader: Reader) -> None:
    """Report a param that cannot tell runs apart, and the keys under which runs with different values still collide."""
    name = job.behavior.one_per
    if not name:
        return
    behavior = reader.child("behavior")
    param = job.params.get(name)
    if param is None:
        behavior.problem(
            "one_per", f"the job has no param {shorten(name)}{nearest(name, job.params)}", hint="declare it in `params`"
        )
    elif param.multiple or param.type in (ParamType.JSON, ParamType.FILE):
        kind = "list" if param.multiple else param.type
        message = f"{name} is a {kind} param, so runs with different values could share data"
        behavior.problem("one_per", message, hint="name a param with one plain value, or set `max_active_runs: 1`")
    elif param.default is not None or isinstance(param.template_default, str):
        message = f"{name} has a default, which could stand for all values"
        behavior.problem("one_per", message, hint="remove the default; with `required: false`, such a run works alone")

    serial = "use `max_active_runs: 1` instead"
    for is_set, what, why, cure in (
        (job.behavior.overlap not in (None, Overlap.QUEUE), "`overlap`", "its runs always queue", "use `queue`"),
        (has_window(job), "a window", "a day's result must cover all values", "use `partitions` instead"),
        (job.behavior.depends_on_past, "`depends_on_past`", "each run waits for the previous one", serial),
        (job.state, "`state`", "all values would share one state", "use `partitions` instead"),
        (job.keep, "`keep`", "all values would share the same files", "remove it; `keep` runs one at a time"),
        (job.partitions, "`partitions`", "each key is limited by itself", serial),
        (job.schedule.continuous, "a continuous job", "that has only one run at a time", "remove it"),
    ):
        if is_set:
            behavior.problem("one_per", f"conflicts with {what}, because {why}", hint=cure)


def compared_value(job: JobSpec, params: Mapping[str, Value]) -> str:
    """Return a run's value of the `one_per` param, in one spelling. It is "" if the run has none, or a blank one."""
    name = job.behavior.one_per or ""
    value = params.get(name)
    if value is None:
        return ""
    if job.params[name].type is ParamType.DATETIME:
        return str(datetime.fromisoformat(str(value)).timestamp())
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return unicodedata.normalize("NFKC", str(value)).casefold().strip()

"""The reader of a job's `state`."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec import state
from agent.jobspec.files.json_values import read_json
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.instances import written_names
from agent.jobspec.jobspec import JobSpec, NeedsTicks, Overlap
from agent.jobspec.yaml_document import MappingNode
from prime._contract import STATE_LOAD, STATE_SAVE


def read_state(reader: Reader) -> state.State:
    """Return the keys below `state` with their values; none if it is absent or invalid."""
    node = reader.find("state")
    if node is None:
        return {}
    if not (isinstance(node, MappingNode) and node.entries):
        reader.problem("state", 'expected at least one key with an initial value, such as {last: ""}')
        return {}
    try:
        values = state.decoded(read_json(reader, "state", node).encode())
        return state.changed(values, values)
    except ValueError as error:
        reader.problem("state", str(error))
        return {}


def with_state(job: JobSpec, reader: Reader) -> JobSpec:
    """Return a job with the first values of its state, and with the behaviour that state implies."""
    if not (first := read_state(reader)):
        return job
    behavior = job.behavior
    for key, contradicts, cure in (
        ("max_active_runs", behavior.max_active_runs not in (None, 1), "1"),
        ("overlap", behavior.overlap is Overlap.ALLOW, "`queue` or `skip`"),
        ("needs_ticks", behavior.needs_ticks is NeedsTicks.ALL, "latest"),
        ("catch_up", behavior.catch_up, "false"),
        ("depends_on_past", behavior.depends_on_past, "false"),
    ):
        if contradicts:
            message = f"conflicts with `state`, where each run continues from the last successful one; set it to {cure}"
            reader.child("behavior").problem(key, message)
    for name in sorted(written_names(job) & {STATE_LOAD, STATE_SAVE}):
        reader.problem("state", f"reserves the name {name}; rename the step or hook that uses it")
    return replace(job, state=first, behavior=replace(behavior, max_active_runs=1, needs_ticks=NeedsTicks.LATEST))

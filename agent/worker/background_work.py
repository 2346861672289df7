"""The verdict on the processes that outlived a task, which its executor has reported in the attempt's facts."""

from __future__ import annotations

from collections.abc import Mapping

from agent.jobspec.bundle import Bundle, spec_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.jobspec import SensorSpec
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.workdir import supports_workdir
from executors.local.leftovers import FAILED_FACT, KILLED_FACT, WAIT_S


def unfinished_work(facts: Mapping[str, str]) -> str:
    """Return what went wrong in the background, or ""."""
    causes = []
    if failed := facts.get(FAILED_FACT):
        causes.append(f"a background process failed after the task had exited: {failed}")
    if killed := facts.get(KILLED_FACT):
        causes.append(f"a background process was killed {WAIT_S:g} seconds after the task had exited: {killed}")
    return "; ".join(causes)


def must_finish_its_work(bundle: Bundle, name: str) -> bool:
    """Return whether unfinished background work fails an instance. Airflow and Optimus ignore it, and so do sensors."""
    spec = spec_of(bundle.job, name)
    if is_allowed(bundle.job, Check.BACKGROUND_PROCESSES) or is_from_airflow(bundle.job):
        return False
    return supports_workdir(bundle.plugins[spec.name]) and not isinstance(spec, SensorSpec)


def with_advice(cause: str) -> str:
    """Return the message of an attempt that fails because of `unfinished_work`."""
    return (
        f'{cause}. Wait for it with `wait "$pid"`, or stop it with `kill "$pid"`, after `COMMAND & pid=$!`. '
        f"If its result does not matter, set `allow: [{Check.BACKGROUND_PROCESSES}]`"
    )

"""Runs the tests that execute jobs, each in its own project on an agent."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from threading import Event
from typing import Any, Final

from agent.client.client import Client, Refused
from agent.client.errors import UnreadableFile
from agent.jobspec.errors import PluginError, SpecError
from agent.jobspec.yaml_document import Node, Scalar, Sequence
from agent.project.environments import EnvironmentVariable
from agent.testing.accidents import expects_refusal, missing_items, not_compared, out_of_scope, unexpected_failure
from agent.testing.batch_tests import BatchTest
from agent.testing.case import Case, Expectation, address_of, advised
from agent.testing.comparison import Comparison, Difference, time_of
from agent.testing.compilation import Compilation
from agent.testing.expected_values import COMPILED
from agent.testing.job_index import JobIndex, errors_of
from agent.testing.members import names_to_run
from agent.testing.outcome import Outcome, State
from agent.testing.problem_events import conditions
from agent.testing.run_results import RunResults
from agent.testing.sandbox import NotPossible, Sandbox
from prime._contract import STATE_LOAD, STATE_SAVE

WAIT_S: Final = 2  # of one request for the end of a run; afterwards the thread looks whether it must stop
MASK: Final = "***"
NOT_ALLOWED: Final = (401, 403)  # no test can run there
_ENDED: Final = frozenset({"success", "failed", "cancelled", "skipped", "upstream_failed"})


@dataclass(frozen=True, slots=True)
class Engine:
    """The agent or cluster that runs the tests.

    Attributes:
        client: a client of it. Each test uses a copy, because threads cannot share one.
        keep: whether the projects of failed tests stay.
        stopping: set when the tests that run must end.
        kept: the projects that stay.
    """

    client: Client
    keep: bool = False
    stopping: Event = field(default_factory=Event)
    kept: list[str] = field(default_factory=list)


class _TimedOut(Exception):
    """The runs of a test have not ended in time. The message has what they wait for."""


def run_case(engine: Engine, index: JobIndex, case: Case) -> Outcome:
    """Run one test. Raises ClientError if the agent does not respond, or if no test may run there."""
    begin_s = time.monotonic()
    try:
        if unused := out_of_scope(index, case):
            return Outcome(case, State.FAILED, tuple(unused), took_s=time.monotonic() - begin_s)
        client = replace(engine.client, hosts=list(engine.client.hosts))
        with Sandbox(client, index, case) as sandbox:
            found = _carry_out(engine, index, case, sandbox, begin_s + case.timeout_s)
            if engine.keep and found.state is not State.PASSED:
                sandbox.keeps = True
                engine.kept.append(sandbox.name)
                found = replace(found, notes=(*found.notes, f"kept: project {sandbox.name}, folder {sandbox.folder}"))
    except SpecError as error:
        found = Outcome(case, State.ERROR, reason=errors_of(error, index.folder))
    except (NotPossible, UnreadableFile, PluginError, ValueError, OverflowError) as error:
        found = Outcome(case, State.ERROR, reason=str(error))
    except Refused as error:
        if error.status in NOT_ALLOWED:
            raise
        found = Outcome(case, State.ERROR, reason=f"{error.detail} ({error.code})")
    return _without_secrets(replace(found, took_s=time.monotonic() - begin_s))


def _carry_out(engine: Engine, index: JobIndex, case: Case, sandbox: Sandbox, until_s: float) -> Outcome:
    """Run the jobs of a test and compare what they leave. until_s: when to give up, in monotonic time."""
    wait = partial(_wait, engine, sandbox.client, until_s=until_s)
    batch = BatchTest(index, case, wait) if case.with_.batch else None
    try:
        sandbox.apply()
        submitted = {} if batch else sandbox.submit()
    except Refused as error:
        return _of_refusal(index, case, sandbox.folder, error)
    try:
        state, runs = batch.run_together(sandbox) if batch else wait(submitted)
        unequal = batch.compare_with_single_runs(sandbox) if batch and state == "success" else []
    except _TimedOut as error:
        return Outcome(case, State.FAILED, reason=f"the test did not finish within {case.timeout_s:g} s: {error}")
    results = RunResults(sandbox.client, sandbox.jobs[0].spec.name, state, runs, sandbox.folder, sandbox.is_real)
    differences = _differences(index, case, sandbox.folder, results) + unexpected_failure(case, state) + unequal
    executors, notes = _executors(index, sandbox, runs)
    broken = results.breakdowns() - {_text_of(one.value) for one in case.expect if one.key == "reason"}
    replaced = _started(sandbox, runs, real=False)
    ran = _started(sandbox, runs, real=True)
    passed = Outcome(case, State.PASSED, engine=executors, notes=tuple(notes), replaced=replaced, ran=ran)
    if not differences and not broken:
        return passed
    state_of_test = State.ERROR if broken else State.FAILED
    return replace(passed, state=state_of_test, differences=tuple(differences), notes=(*results.failures(), *notes))


def _started(sandbox: Sandbox, runs: dict[str, dict[str, Any]], *, real: bool) -> tuple[str, ...]:
    """Return the instances with an attempt that was real, or was not, as `JOB/INSTANCE`. Items count as their task."""
    found = (
        f"{job}/{instance['item_of'] or instance['name']}"
        for job, run in sorted(runs.items())
        for instance in run["instances"]
        if instance["name"] not in (STATE_LOAD, STATE_SAVE) and instance["hook_type"] != "approval"
        if instance["attempts"] and instance["items"] is None and sandbox.is_real(job, instance["name"]) is real
    )
    return tuple(dict.fromkeys(found))


def _line_of(problem: Mapping[str, Any]) -> str:
    """Return a problem of a refusal as one line."""
    message = advised(problem["message"], problem["code"], problem["name"])
    return f"{problem['file']}:{problem['line']}:{problem['column']}: {problem['key']}: {message}"


def _of_refusal(index: JobIndex, case: Case, folder: str, error: Refused) -> Outcome:
    """Return the result of a test whose jobs an agent has refused: as expected, or not."""
    messages = [_line_of(problem) for problem in error.problems if problem["severity"] == "error"] or [
        f"{error.detail} ({error.code})"
    ]
    comparison = Comparison(folder)
    problems = next((expectation for expectation in case.expect if expectation.key == "problems"), None)
    if problems is None or (not expects_refusal(problems) and comparison.matches(problems.value, messages)):
        return Outcome(case, State.ERROR, reason="\n".join(messages))
    for expectation in case.expect:
        if expectation is problems:
            comparison.compare(expectation.value, messages, expectation.path)
        elif expectation.is_default:
            continue
        elif expectation.address is None and expectation.key in COMPILED:
            comparison.compare(expectation.value, Compilation(index, case, folder).value(expectation), expectation.path)
        else:
            comparison.differences.append(not_compared(expectation, "the job was rejected, so nothing ran"))
    return Outcome(case, State.FAILED if comparison.differences else State.PASSED, tuple(comparison.differences))


def _wait(
    engine: Engine, client: Client, submitted: dict[str, Any], until_s: float
) -> tuple[str, dict[str, dict[str, Any]]]:
    """Wait for the end of all runs, and return their common state and the runs by job."""
    kind = "pipeline" if "pipeline" in submitted else "run"
    current = submitted[kind]
    while current["state"] not in _ENDED:
        left_s = until_s - time.monotonic()
        if engine.stopping.is_set():
            raise NotPossible("stopped")
        if left_s <= 0:
            runs = current["runs"] if kind == "pipeline" else [current]
            raise _TimedOut("; ".join(_waiting(client, runs)))
        current = client.poll([f"{kind}s", current["id"], "wait"], max(1, min(WAIT_S, round(left_s))))[kind]
    runs = current["runs"] if kind == "pipeline" else [current]
    return current["state"], {run["job"]: client.get(["runs", run["id"]])["run"] for run in runs}


def _waiting(client: Client, runs: Iterable[dict[str, Any]]) -> Iterator[str]:
    """Yield what the instances of unfinished runs are doing."""
    for run in runs:
        if run["state"] in _ENDED:
            continue
        explained = client.get(["runs", run["id"], "explain"])
        yield from (f"{run['job']}: {gate['why']}" for gate in explained["gates"] if gate["state"] == "waiting")
        for instance in explained["explanations"]:
            if instance["state"] not in _ENDED | {"pending"}:
                yield f"{run['job']}/{instance['instance']}: {instance['why']}"


def _differences(index: JobIndex, case: Case, folder: str, results: RunResults) -> list[Difference]:
    comparison = Comparison(folder)
    compilation: Compilation | None = None
    missing = list(missing_items(index, case, results.items_of))
    not_there = {difference.key for difference in missing}
    for expectation in (part for whole in case.expect if whole.path not in not_there for part in results.parts(whole)):
        if expectation.key == "order":
            _compare_order(comparison, expectation, partial(_started_at, index, case, results))
        elif expectation.key == "notifications":
            for condition, sees_problems in conditions(expectation.value):
                actual = results.notifications(index, with_problems=sees_problems)
                comparison.compare(condition, actual, expectation.path)
        elif expectation.address is None and expectation.key in COMPILED:
            compilation = compilation or Compilation(index, case, folder)
            comparison.compare(expectation.value, compilation.value(expectation), expectation.path)
        else:
            comparison.compare(expectation.value, results.value(expectation), expectation.path)
    return missing + comparison.differences


def _compare_order(comparison: Comparison, expectation: Expectation, start_of: Callable[[str], str | None]) -> None:
    """Check that the named instances have started one after another. Others can come between them."""
    node = expectation.value
    before: tuple[str, str] | None = None
    nodes = node.items if isinstance(node, Sequence) else [node]
    for item in nodes:
        text = _text_of(item)
        started_at = start_of(text)
        if started_at is None:
            comparison.differ(item, expectation.path, f"{text} did not start")
            continue
        if before is not None and time_of(started_at) < time_of(before[1]):
            comparison.differ(item, expectation.path, f"{text} started before {before[0]}")
        before = text, started_at


def _started_at(index: JobIndex, case: Case, results: RunResults, text: str) -> str | None:
    """Return when a job or an instance started. A family starts with its earliest member."""
    address = address_of(text, case.job)
    times = (results.started_at(str(replace(address, job=job))) for job in names_to_run(index, case, address.job))
    return min(filter(None, times), key=time_of, default=None)


def _text_of(node: Node) -> str:
    assert isinstance(node, Scalar)  # the reader has checked it
    return node.text


def _executors(index: JobIndex, sandbox: Sandbox, runs: dict[str, dict[str, Any]]) -> tuple[str, list[str]]:
    """Return the executors of what has run for real, and notes on those that are not the ones of production."""
    used: dict[str, None] = {}
    notes = []
    for job in sandbox.jobs:
        wanted = {planned.name: planned.executor for planned in index.instances(job.spec.name)}
        for instance in runs.get(job.spec.name, {}).get("instances", ()):
            name = instance["name"]
            executor = instance["executor"]
            if sandbox.is_real(job.spec.name, name) and instance["attempts"] and instance["items"] is None:
                used[executor] = None
                name = instance["item_of"] or name
                if wanted.get(name, executor) != executor:
                    notes.append(f"note: {job.spec.name}/{name} ran with {executor}, not with {wanted[name]}")
    return ", ".join(used), list(dict.fromkeys(notes))


def _without_secrets(outcome: Outcome) -> Outcome:
    """Return the result without the secrets that come from environment variables, which no report may show."""
    secrets = outcome.case.with_.secrets.values()
    values = (os.environ.get(secret.name, "") for secret in secrets if isinstance(secret, EnvironmentVariable))
    hidden = sorted(filter(None, values), key=len, reverse=True)

    def shown(text: str) -> str:
        for value in hidden:
            text = text.replace(value, MASK)
        return text

    differences = tuple(replace(found, message=shown(found.message)) for found in outcome.differences)
    notes = tuple(map(shown, outcome.notes))
    return replace(outcome, reason=shown(outcome.reason), differences=differences, notes=notes)

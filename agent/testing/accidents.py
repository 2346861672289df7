"""Rules that keep a test from passing by accident (docs/testing.md, "When a test fails")."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from agent.jobspec.given import item_number
from agent.jobspec.yaml_document import MappingNode, Node, Scalar, Sequence, is_null
from agent.runtable.rows.model import RUN_UNSUCCESSFUL
from agent.runtable.rows.notification_rows import EventKind
from agent.testing.case import HTTP, Case, Expectation
from agent.testing.comparison import Comparison, Difference
from agent.testing.job_index import JobIndex
from agent.testing.sandbox import given_for, jobs_of


def out_of_scope(index: JobIndex, case: Case) -> list[Difference]:
    """Return the test's own `given` and expectations that name something outside its scope. Raises as `given_for`."""
    jobs = jobs_of(index, case)
    names = {"", *(job.spec.name for job in jobs)}
    used = {address.name for address in given_for(index, jobs, case)}
    found = []
    for address, written in case.own_given.items():
        if address.job not in names:
            message = f"is not used: {address.job} is not in `scope: {case.scope}`"
        elif address.name.startswith(HTTP) and address.name not in used:
            message = f"is not used: no job in `scope: {case.scope}` has this dependency"
        else:
            continue
        found.append(Difference(written.position, f"given.{written.text}", message))
    return found + [
        not_compared(one, f"{one.address.job} is not in `scope: {case.scope}`")
        for one in case.expect
        if one.address is not None and one.address.job not in names and not one.is_default
    ]


def missing_items(index: JobIndex, case: Case, count_of: Callable[[str, str], int | None]) -> Iterator[Difference]:
    """Yield the test's own `given` and expectations for items beyond the list of their task.

    `state: null` expects exactly that.

    count_of: returns how many values a task of a job has, None if that is not known.
    """

    def why_missing(job: str, name: str) -> str:
        number = item_number(name, task := index.in_job(job, name)) if job else None
        if number is None or (count := count_of(job, task)) is None or number < count:
            return ""
        return f"task.for_each has {count} value{'' if count == 1 else 's'}, numbered from 0"

    for address, written in case.own_given.items():
        if why := why_missing(address.job, address.name):
            yield Difference(written.position, f"given.{written.text}", f"is not used: {why}")
    for one in case.expect:
        if one.address is None or one.is_default or (one.key == "state" and is_null(one.value)):
            continue
        if why := why_missing(one.address.job, one.address.name):
            yield not_compared(one, why)


def not_compared(expectation: Expectation, why: str) -> Difference:
    """Return the difference for an expectation that nothing has evaluated."""
    return Difference(expectation.value.position, expectation.path, f"was not compared: {why}")


def unexpected_failure(case: Case, state: str) -> list[Difference]:
    """Return a difference if the runs of a test have failed, and the test expects no failure anywhere."""
    names_state = any(one.address is None and one.key == "state" for one in case.expect)  # which has been compared
    if state not in RUN_UNSUCCESSFUL or names_state or any(map(_is_failure, case.expect)):
        return []
    message = f'got "{state}", but the test does not expect a failure; if this is intended, add `state: {state}`'
    return [Difference(case.position, "state", message)]


def _is_failure(expectation: Expectation) -> bool:
    """Return whether an expectation is about a failure."""
    value = expectation.value
    if is_null(value):
        return False
    match expectation.key:
        case "state":
            return isinstance(value, Scalar) and value.text in RUN_UNSUCCESSFUL
        case "exit_code":
            return not Comparison().matches(value, 0)
        case "notifications":
            return any(text in (EventKind.FAILURE, EventKind.PROBLEM) for text in _demanded(value))
    return expectation.key == "reason" or expects_refusal(expectation)


def expects_refusal(expectation: Expectation) -> bool:
    """Return whether an expectation demands a problem of the job."""
    return expectation.key == "problems" and any(_demanded(expectation.value))


def _demanded(node: Node) -> Iterator[str]:
    """Yield the texts that an expected value demands. Those behind `lacks` are left out."""
    if isinstance(node, MappingNode):
        yield from (text for name, entry in node.entries.items() if name != "lacks" for text in _demanded(entry.value))
    elif isinstance(node, Sequence):
        yield from (text for item in node.items for text in _demanded(item))
    elif not is_null(node):
        yield node.text

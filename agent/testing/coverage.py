"""What the tests of a project leave out."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from agent.jobspec.errors import PluginError, SpecError
from agent.jobspec.partitions import family_of
from agent.testing.case import Address, Case, Scope, World
from agent.testing.job_index import JobIndex
from agent.testing.outcome import Outcome
from agent.testing.sandbox import jobs_of


@dataclass(frozen=True, slots=True)
class Coverage:
    """Gaps of the tests.

    Attributes:
        untested: jobs that no test compiles or runs.
        never_failed: instances, as `JOB/INSTANCE`, of tested jobs. No test lets them fail.
        never_ran: instances of tested jobs that have done their work in no test.
    """

    untested: tuple[str, ...]
    never_failed: tuple[str, ...]
    never_ran: tuple[str, ...]


def coverage_of(index: JobIndex, cases: Iterable[Case], outcomes: Iterable[Outcome]) -> Coverage:
    """Return the gaps of some tests. Jobs with errors are left out."""
    tested: set[str] = set()
    failed: set[Address] = set()
    for case in cases:
        if case.skip:
            continue
        tested.add(case.job)
        for address, given in case.given.items():
            if given is World.FAILS or (not isinstance(given, World) and any(result.exit_code for result in given)):
                failed.add(address)
        for expectation in case.expect:
            if expectation.address is not None and getattr(expectation.value, "text", "") == "failed":
                failed.add(expectation.address)
        try:
            tested |= {family_of(job.spec) for job in jobs_of(index, case)} if case.scope is not Scope.NONE else set()
        except SpecError:
            continue
    never_failed = []
    never_ran = []
    addresses = (name.partition("/") for outcome in outcomes for name in outcome.ran)
    ran = {f"{index.family_of(job)}/{instance}" for job, _slash, instance in addresses}
    for name in sorted(tested):
        try:
            instances = index.instances(name)
        except SpecError, PluginError:
            continue
        names = {
            index.in_job(name, address.name)
            for address in failed
            if address.job and index.family_of(address.job) == name
        }
        never_failed += [f"{name}/{one.name}" for one in instances if one.name not in names]
        never_ran += [f"{name}/{one.name}" for one in instances if f"{name}/{one.name}" not in ran]
    return Coverage(tuple(sorted(set(index.names) - tested)), tuple(never_failed), tuple(never_ran))

"""Partitioned jobs in tests: their keys, and how an address such as `load/python` applies to each member."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from agent.jobspec.errors import SpecError
from agent.jobspec.given import INPUT
from agent.jobspec.partitions import member_name
from agent.testing.case import Address, Case, Expectation
from agent.testing.job_index import JobIndex


def _members(index: JobIndex, case: Case, name: str) -> list[str]:
    partitions = index.partitions(name)
    keys = case.with_.partitions if isinstance(partitions, str) else partitions
    return [member_name(name, key) for key in keys]


def names_to_run(index: JobIndex, case: Case, name: str) -> list[str]:
    """Return a family's members in a test, or the name of any other job. Raises SpecError if the keys are missing."""
    members = _members(index, case, name)
    if index.partitions(name) and not members:
        raise SpecError([case.problem("with.partitions", f"{name} is partitioned; list its keys, such as [acme]")])
    return members or [name]


def for_members(index: JobIndex, case: Case) -> Case:
    """Return a test that addresses members instead of families. A member's own entry takes precedence."""
    given = {each: result for address, result in case.given.items() for each in _addresses(index, case, address)}
    given |= {address: result for address, result in case.given.items() if address in given}
    own_given = {each: text for address, text in case.own_given.items() for each in _addresses(index, case, address)}
    return replace(case, given=given, own_given=own_given, expect=tuple(_expectations(index, case)))


def _addresses(index: JobIndex, case: Case, address: Address) -> list[Address]:
    if members := _members(index, case, address.job):
        return [Address(member, address.name) for member in members]
    if address.name.startswith(INPUT) and index.family_of(address.job) == address.job:
        members = _members(index, case, address.name.removeprefix(INPUT))  # a fan-in has an input for each key
    return [Address(address.job, INPUT + member) for member in members] or [address]


def _expectations(index: JobIndex, case: Case) -> Iterator[Expectation]:
    written = {(one.address, one.key) for one in case.expect}
    for one in case.expect:
        if one.address is None or not _members(index, case, one.address.job):
            yield one
            continue
        for address in _addresses(index, case, one.address):
            if (address, one.key) not in written:
                yield replace(one, address=address, label=f"{address} {one.key}")

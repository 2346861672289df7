"""A driver that defines families and changes their keys."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.indexes import families
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job, JobResources
from agent.runtable.rows.gate_rows import WhenDisabled
from agent.runtable.rows.partition_rows import FamilyChange, KeyDates, Member, PartitionChanges
from agent.runtable.rows.schedule_rows import TickLimits
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from tests.runtable.hourly import HOURLY, at, on
from tests.runtable.repairing import Repairing

ME = By("me", "a1")
ACTIVE = Member()


def until(hour):
    return Member(KeyDates(last="2026-03-01"), TickLimits(through_ms=at(hour)))


def scheduled(job, hour, **fields):
    return replace(on(job, hour), disabled=WhenDisabled.MET, **fields)


class Keyed(Repairing):
    def define(self, name, keys="ab", terms=HOURLY, *, needs=(), tables=None, set_name="customers", **fields):
        """Apply a family with one-letter keys, or a plain job if `keys` is None. Return the result's code."""
        named = tuple(Dependency(DependencyKind.JOB, "p", upstream) for upstream in needs)
        job = Job("n", "0" * 64, "me", "", "hourly" * terms.scheduled, "bq2bq", self.now_ms, named)
        changes = PartitionChanges(self.index)
        if keys is not None:
            changes.families[name] = FamilyChange(set_name, () if set_name else (*keys,), dict.fromkeys(keys, ACTIVE))
        resources = {name: tables} if tables else {}
        command = c.PutScheduledJobs(self.now_ms, "p", {name: job}, resources, {name: terms}, partitions=changes)
        return self.say(replace(command, **fields)).code

    def change(self, outdated=(), project="p", **members):
        """Change keys in the set and all its families. Return the result's code."""
        names = families.of_set(self.table.rows.families, project, "n", "customers")
        keys = {f"{project}/n/customers": {key: member and member.dates for key, member in members.items()}}
        changes = PartitionChanges(
            self.index, dict.fromkeys(names, FamilyChange("customers", (), members)), keys, outdated
        )
        return self.say(c.PutScheduledJobs(self.now_ms, project, {}, {}, {}, by=ME, partitions=changes)).code

    def rename(self, old, new):
        row = families.definition(self.table.rows, "p", old)
        return self.say(c.RenameJob(self.now_ms, "p", old, new, row, JobResources(), HOURLY)).code

    def total(self, hour, keys="ab", **fields):
        return self.accept("total", hour, *(scheduled(f"load.{key}", hour, fan_in=True, **fields) for key in keys))

    def names(self):
        return sorted(self.table.rows.jobs["p"])

    def upstreams(self, name):
        found = self.table.graph.upstreams(("p", name))
        assert found == Table.load([self.table.dump()]).graph.upstreams(("p", name))
        return [upstream for _project, upstream in found]

    def unloaded(self, job):
        return [hour for hour in range(20) if self.state(job, hour) is TickState.NEW_PARTITION]

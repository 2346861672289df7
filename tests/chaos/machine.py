"""The run table as the state machine of a simulated member, and its image in a snapshot."""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from agent.runtable.apply import Applied, apply
from agent.runtable.rows.model import Run
from agent.runtable.table import Table, unpack_run
from consensus.messages import Entry, EntryKind
from tests.runtable import invariants

WHOLE_EVERY: Final = 16  # entries from one hash of the whole table to the next; between them, of what was done
CHECKED_EVERY: Final = 8  # entries from one check of the whole table to the next; between them, of the runs it changed


@dataclass(frozen=True, slots=True)
class Step:
    """What an entry has made of one run. old: None = it was not in the table. new: it may have ended by that."""

    old: Run | None
    new: Run


class Judge(Protocol):
    """Who looks at what was applied for the first time (`checks.Checks`)."""

    def applied_first(self, table: Table, entry: Entry, applied: Applied, steps: Sequence[Step]) -> None:
        """The first member has applied this entry."""


@dataclass(frozen=True, slots=True)
class TableImage:
    """What a snapshot holds."""

    index: int
    digest: int
    rows: bytes


class TableMachine:
    """What `tests.simulator.machine.Machine` is there. digest: of everything that was applied, and of the table."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self.table = Table()
        self.index = 0
        self.digest = 0

    def apply(self, entry: Entry) -> Applied:
        """Take the next entry."""
        first = entry.index > self._judge_index
        before = dict(self.table.encoded) if first else {}
        self.index = entry.index
        if entry.kind is not EntryKind.NORMAL or not entry.data:
            self.table.rows.index = entry.index
            applied = Applied(entry.index)
        else:
            applied = apply(self.table, entry.index, entry.data)
        self._hash(entry, applied)
        if first:
            self._judge.applied_first(self.table, entry, applied, self._checked(entry, before, applied))
        return applied

    @property
    def _judge_index(self) -> int:
        return int(getattr(self._judge, "index", 0))

    def _checked(self, entry: Entry, before: dict[str, bytes], applied: Applied) -> list[Step]:
        """P3, P4: what an entry has made of each run that it has changed."""
        if entry.index % CHECKED_EVERY == 0:
            invariants.check(self.table)
        steps = self._steps(before, applied)
        for step in steps:
            if step.new.id in self.table.rows.runs:
                invariants.check_run(self.table, step.new)
            if step.old is not None:
                invariants.check_attempts(step.old, step.new)
                invariants.check_step({one.plan.name: one.state for one in step.old.instances}, step.new)
        return steps

    def _steps(self, before: dict[str, bytes], applied: Applied) -> list[Step]:
        runs, steps = self.table.rows.runs, []
        for key, data in self.table.encoded.items():
            old_data = before.pop(key, b"")
            if old_data is not data and key.startswith("run/"):
                steps.append(Step(unpack_run(old_data) if old_data else None, runs[key.removeprefix("run/")]))
        gone = {key.removeprefix("run/"): data for key, data in before.items() if key.startswith("run/")}
        for one in applied.finished:
            data = gone.pop(one.run.id, b"")
            steps.append(Step(unpack_run(data) if data else None, one.run))
        assert not gone, f"{sorted(gone)} have left the table and did not finish (P1)"
        return steps

    def _hash(self, entry: Entry, applied: Applied) -> None:
        rows = self.table.rows
        done = (entry.index, entry.term, applied.code, applied.run_id, rows.time_ms, self.table.bytes_used)
        data = repr((*done, [one.run.id for one in applied.finished])).encode()
        if entry.index % WHOLE_EVERY == 0:
            data += self.table.dump()
        self.digest = zlib.crc32(data, self.digest)

    def image(self) -> TableImage:
        """A copy of everything."""
        return TableImage(self.index, self.digest, self.table.dump())

    def restore(self, image: TableImage) -> None:
        """Become what a snapshot holds."""
        self.index, self.digest = image.index, image.digest
        self.table = Table.load([image.rows])
        invariants.check(self.table)

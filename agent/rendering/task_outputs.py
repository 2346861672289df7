"""Outputs of tasks, as templates of later instances read them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Final

import msgspec

from agent.jobspec.task_outputs import explained_outputs
from agent.jobspec.template_lookups import TaskOutputs
from agent.runtable.rows.model import Instance, InstanceState, Run
from agent.store.blobs import BlobStore
from prime._contract import IDLE

KEPT_MAX: Final = 64  # decoded blobs of one rendering (P12)


@dataclass(frozen=True, slots=True)
class ItemOutputs:
    """What has become of one value of a task's `for_each`. item: the value as JSON. digest, left: as below."""

    item: str
    state: str
    digest: str | None
    left: str | None


@dataclass(frozen=True, slots=True)
class InstanceOutputs:
    """The outputs of an instance, as the table has them.

    Attributes:
        digest: their blob.
        note: why there are none, or not all.
        items: of a task with `for_each`, in the order of its values.
        left: the blob of what its attempts have left, if it has not succeeded.
        skipped_by_condition: its `when` was false.
    """

    digest: str | None
    note: str
    items: tuple[ItemOutputs, ...] | None = None
    left: str | None = None
    skipped_by_condition: bool = False


def outputs_of_run(run: Run) -> Mapping[str, InstanceOutputs]:
    """Return the outputs of a run's instances, by name. Call it on the thread that owns the table."""
    return _OutputsOfRun(tuple(run.instances))


class _OutputsOfRun(Mapping[str, InstanceOutputs]):
    """Looks at an instance when a template first names it, because a run can have a thousand.

    That happens in another thread. It only reads, and templates can name only instances that have ended.
    """

    def __init__(self, rows: Sequence[Instance]) -> None:
        self._rows = rows
        self._found = dict[str, InstanceOutputs]()

    @cached_property
    def _by_name(self) -> dict[str, Instance]:
        return {row.plan.name: row for row in self._rows if not row.plan.item_of}

    def __getitem__(self, name: str) -> InstanceOutputs:
        if name not in self._found:
            row = self._by_name[name]
            rows = [] if row.skipped_by_condition else items_of(self._rows, name)  # a cleared step keeps its items
            items = (ItemOutputs(item.plan.item, item.state.value, item.outputs, _left(item)) for item in rows)
            listed = None if row.plan.at_once is None else tuple(items)
            self._found[name] = InstanceOutputs(row.outputs, _note(row), listed, _left(row), row.skipped_by_condition)
        return self._found[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_name)

    def __len__(self) -> int:
        return len(self._by_name)


def items_of(instances: Sequence[Instance], name: str) -> list[Instance]:
    """Return the items of a task or a step, without the idle one that stands for an empty list."""
    items = [one for one in instances if one.plan.item_of == name and not one.dropped]
    return [] if len(items) == 1 and msgspec.json.decode(items[0].plan.item) == IDLE else items


def _left(instance: Instance) -> str | None:
    return None if instance.state is InstanceState.SUCCESS else instance.left


def _note(instance: Instance) -> str:
    if instance.skipped_by_condition:
        return "it was skipped, because its `when` is false"
    if instance.state is not InstanceState.SUCCESS:
        return f"it is {instance.state}"
    last = instance.last
    message = last.message if last is not None and instance.number > instance.clears else ""
    if instance.outputs is not None:
        return message
    return f"it has no outputs: {message}" if message else "it has no outputs"


class RunOutputs(Mapping[str, TaskOutputs]):
    """The outputs of a run's instances, each read from its blob on access. Raises BlobError then."""

    def __init__(self, outputs: Mapping[str, InstanceOutputs], blobs: BlobStore) -> None:
        self._outputs = outputs
        self._read = lru_cache(maxsize=KEPT_MAX)(lambda digest: explained_outputs(blobs.get(digest)))

    def __getitem__(self, name: str) -> TaskOutputs:
        row = self._outputs[name]
        results = None if row.items is None else tuple(self._result(item) for item in row.items)
        values, why = self._read(row.digest) if row.digest is not None else ({}, "")
        return TaskOutputs(values, why or row.note, results, self._values(row.left), row.skipped_by_condition)

    def _values(self, digest: str | None) -> Mapping[str, object]:
        return self._read(digest)[0] if digest is not None else {}

    def _result(self, row: ItemOutputs) -> Mapping[str, object]:
        outputs = _ReadLater(lambda: self._values(row.digest))
        left = _ReadLater(lambda: self._values(row.left))
        return {"item": msgspec.json.decode(row.item), "state": row.state, "outputs": outputs, "left": left}

    def __iter__(self) -> Iterator[str]:
        return iter(self._outputs)

    def __len__(self) -> int:
        return len(self._outputs)


class _ReadLater(Mapping[str, object]):
    """Outputs that are read from their blob when a template needs them: there may be a thousand."""

    def __init__(self, read: Callable[[], Mapping[str, object]]) -> None:
        self._read = read

    def __getitem__(self, name: str) -> object:
        return self._read()[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._read())

    def __len__(self) -> int:
        return len(self._read())

"""The values of `task.for_each`: the task has an instance for each of them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime

import msgspec

from agent.jobspec.bundle import Bundle, Precedence
from agent.jobspec.errors import Code, Problem, SpecError
from agent.jobspec.files.item_lists import listed, without_null
from agent.jobspec.instances import task_called, task_path
from agent.jobspec.jobspec import TaskSpec
from agent.jobspec.python_calls import has_sources
from agent.jobspec.render.compile import STEPS_MAX, spec_file
from agent.jobspec.render.open_context import open_context
from agent.jobspec.render.template_context import reads_params
from agent.jobspec.template import Budget, TemplateError, evaluate
from agent.jobspec.template.literals import printable
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import SECRET_ROOTS, TaskOutputs
from prime._contract import IDLE, ITEMS_BYTES_MAX, ITEMS_MAX


class _EmptyLists(Mapping[str, object]):
    """The outputs of a step whose `when` was false: each is an empty list. was_read: whether any was used."""

    was_read = False

    def __getitem__(self, name: str) -> list[object]:
        self.was_read = True
        return []

    def __iter__(self) -> Iterator[str]:
        return iter(())

    def __len__(self) -> int:
        return 0


def key_of(task: TaskSpec) -> str:
    """Return the key that has the values of the task or a step."""
    return f"{task_path(task)}.for_each.values"


def items_of(
    bundle: Bundle,
    name: str = "",
    *,
    scheduled_at: datetime,
    started_at: datetime,
    outputs: Mapping[str, TaskOutputs] | None = None,
    budget: Budget | None = None,
    precedence: Precedence | None = None,
) -> tuple[str, ...] | None:
    """Return the values of the task or a step, each as JSON. The arguments are those of `open_context`.

    Returns:
        None: they depend on outputs or parameters that exist only in a run.

    Raises:
        SpecError: a text cannot be rendered or read as a list, a value is null, or there are too many values.
    """
    job = bundle.job
    name = name or bundle.job.task.name
    task = task_called(job, name)
    assert task is not None
    assert task.for_each is not None
    budget = budget or Budget(STEPS_MAX)
    for_each = task.for_each
    key = key_of(task)
    context, tasks = open_context(bundle, name, scheduled_at, started_at, outputs, precedence)
    tasks.skipped_outputs = skipped = _EmptyLists()
    found: list[object] = []
    for text in for_each.values:
        if "{{" not in text:
            found.append(text)
            continue
        paths = paths_read(text)
        if any(path[0] in SECRET_ROOTS for path in paths):
            raise _refused(bundle, key, "it reads a secret, and everybody who can see the run sees its values")
        if reads_params(paths, bundle.open_params):
            return None
        try:
            value = evaluate(text, context, name=key, budget=budget)
        except TemplateError as error:
            if tasks.reads.guessed and tasks.reads.instance is None:
                return None
            raise _refused(bundle, key, f"{error}{error.hint}{tasks.why(error.key)}", tasks.code(error.key)) from error
        if tasks.reads.guessed:
            return None
        try:
            found += _values(value)
        except ValueError as error:
            raise _refused(bundle, key, str(error)) from error
    if skipped.was_read and not found and has_sources(job):
        found = [IDLE]  # as for any empty list, so that the next function receives []
    if len(found) > ITEMS_MAX:
        raise _refused(bundle, key, f"there are {len(found)} values; a task has at most {ITEMS_MAX}")
    encoder = msgspec.json.Encoder(order=None if has_sources(job) else "deterministic")  # a function gets keys in order
    items = tuple(encoder.encode(value).decode() for value in found)
    if sum(map(len, items)) > ITEMS_BYTES_MAX:
        raise _refused(
            bundle, key, f"its values have more than {ITEMS_BYTES_MAX} bytes; give names, and keep data elsewhere"
        )
    return items


def _values(value: object) -> list[object]:
    """Return the values that a template gives: the elements of a list, or those in a text. Raises ValueError."""
    if isinstance(value, str):
        return listed(printable(value))
    if isinstance(value, list | tuple):
        return without_null([_plain(inner) for inner in value])
    return [] if value is None else [_plain(value)]


def _plain(value: object) -> object:
    """Return a value of a template as JSON has it."""
    if isinstance(value, Mapping):
        return {str(key): _plain(inner) for key, inner in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(inner) for inner in value]
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, int | float):
        return int(value) if isinstance(value, int) else float(value)
    return printable(str(value))


def _refused(bundle: Bundle, key: str, message: str, code: Code = Code.OTHER) -> SpecError:
    return SpecError([Problem(spec_file(bundle.job), 1, 1, key, message, code=code)])

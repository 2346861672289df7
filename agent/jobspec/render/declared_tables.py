"""The tables that a job and its steps name under `reads` and `writes` (docs/tables.md)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Problem, Severity, SpecError
from agent.jobspec.files.asset_parsers import NAME_CHARACTERS_MAX
from agent.jobspec.instances import task_path
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import JobSpec, StepSpec, TaskSpec
from agent.jobspec.render.compile import ITEM, STEPS_MAX, spec_file
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.template_context import fixed_context, reads_params, system_variables
from agent.jobspec.template import Budget, TemplateError, parse
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import SECRET_ROOTS
from agent.jobspec.yaml_document import nearest, shorten
from agent.util.table_names import WILDCARD, whole_name

NAMES_MAX: Final = 5000  # P12: of one job, with those of all steps and values of `for_each`


class Named(NamedTuple):
    """A table that a job names.

    Attributes:
        name: the whole name.
        is_short: whether it is written without `://`, so that its letter case does not count.
    """

    name: str
    is_short: bool
    is_written: bool


class Declared(NamedTuple):
    """The tables that a job names for one scheduled time, by the key of each and the number of its item."""

    tables: dict[tuple[str, int], Named]
    problems: tuple[Problem, ...]


def declares_tables(job: JobSpec) -> bool:
    """Return whether a job or one of its steps has `reads` or `writes`."""
    return any(_texts(job))


def declared_tables(bundle: Bundle, at: datetime) -> Declared:
    """Render the names in `reads` and `writes` for a scheduled time. Raises nothing."""
    at = at.astimezone(UTC)
    try:
        system = system_variables(bundle.job.version, interval_of(bundle, at), scheduled_at=at, started_at=at)
    except ValueError:  # the dry run reports it
        return Declared({}, ())
    names = _Names(bundle, at, {**fixed_context(bundle, {}), **system, "inst": system})
    for key, text, task in _texts(bundle.job):
        names.add(key, text, task)
        if len(names.tables) > NAMES_MAX:
            names.report(key, f"a job can list at most {NAMES_MAX} tables across all steps and items; split it")
        if len(names.tables) > NAMES_MAX or names.budget.used_up:
            return Declared({}, tuple(names.problems))
    return Declared(names.tables, tuple(names.problems))


def is_written_by(bundle: Bundle, at: datetime) -> Callable[[str], bool]:
    """Return a function that tells whether a table, as a task names it, is in `writes` for a scheduled time."""
    names = {table.name.lower() for table in declared_tables(bundle, at).tables.values() if table.is_written}
    return lambda table: whole_name(table, bundle.project).lower() in names


def _texts(job: JobSpec) -> Iterator[tuple[str, str, TaskSpec]]:
    """Yield each name as written: its key, its text, and the task or step whose items it can read."""
    owners: list[tuple[str, JobSpec | StepSpec, TaskSpec]] = [("", job, job.task)]
    owners += ((f"{task_path(step)}.", step, step) for step in job.steps or ())
    for path, owner, task in owners:
        for key, texts in (("reads", owner.reads), ("writes", owner.writes)):
            yield from ((f"{path}{key}[{number}]", text, task) for number, text in enumerate(texts or ()))


class _Names:
    """Renders names, and collects them with their problems."""

    def __init__(self, bundle: Bundle, at: datetime, context: dict[str, object]) -> None:
        self._bundle = bundle
        self._at = at
        self._context = context
        self._items: dict[str, Sequence[str] | None] = {}
        self.budget = Budget(STEPS_MAX)
        self.tables: dict[tuple[str, int], Named] = {}
        self.problems: list[Problem] = []

    def report(self, key: str, message: str, severity: Severity = Severity.ERROR) -> None:
        """Add a problem."""
        self.problems.append(Problem(spec_file(self._bundle.job), 1, 1, key, message, severity))

    def add(self, key: str, text: str, task: TaskSpec) -> None:
        """Add the table of one text, or that of each item."""
        paths = paths_read(text) if "{{" in text else ()
        if any(path[0] in SECRET_ROOTS for path in paths):
            self.report(key, "it reads a secret, but any viewer of the job can see its tables; use a variable")
            return
        by_item = task.for_each is not None and any(path[0] == ITEM for path in paths)
        items = self._items_of(task) if by_item else ("",)
        if items is None or any(path[0] == "tasks" for path in paths) or reads_params(paths, self._bundle.open_params):
            message = "the name is only known at run time, so no dependency is inferred; use `dependencies`"
            self.report(key, message, Severity.WARNING)
            return
        for number, item in enumerate(items):
            name = self._rendered(key, text, item)
            if name is None:
                return
            if name:  # a condition in the template can leave a table out
                is_written = key.rpartition("[")[0].endswith("writes")
                self.tables[key, number] = Named(whole_name(name, self._bundle.project), "://" not in name, is_written)

    def _items_of(self, task: TaskSpec) -> Sequence[str] | None:
        name = task.instance if isinstance(task, StepSpec) else task.name
        if name not in self._items:
            try:
                self._items[name] = items_of(self._bundle, name, scheduled_at=self._at, started_at=self._at)
            except SpecError:  # the dry run reports it
                self._items[name] = ()
        return self._items[name]

    def _rendered(self, key: str, text: str, item: str) -> str | None:
        """Return a name, or None after a problem. item: as JSON, "" = there is none."""
        context = {**self._context, ITEM: msgspec.json.decode(item)} if item else self._context
        try:
            name = (parse(text, key, self.budget).render(context, {}, self.budget) if "{{" in text else text).strip()
        except TemplateError as error:
            self.report(key, f"{error}{nearest(error.key, error.known) if error.key and error.known else error.hint}")
            return None
        if len(name) > NAME_CHARACTERS_MAX or not name.isprintable():
            self.report(key, f"expected one line of at most {NAME_CHARACTERS_MAX} characters, got {shorten(name)}")
            return None
        if WILDCARD in name:  # it would match, and so reveal, the tables of every team
            self.report(key, f"expected the name of one table, got {shorten(name)}; remove {WILDCARD}")
            return None
        return name

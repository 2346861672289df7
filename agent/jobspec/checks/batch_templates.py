"""Checks that a job's templates, scripts, functions and SQL work for a window of several ticks."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, time, timedelta
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle, Place, Planned, spec_of
from agent.jobspec.check_names import Check
from agent.jobspec.checks.batch_sql import DATE_RANGE, TIME_RANGE, UNPARSED, BatchJudge
from agent.jobspec.checks.code_reads import Reads, reads_of, unread_variables
from agent.jobspec.checks.rendered_code import (
    END,
    OTHER_END,
    OTHER_START,
    Code,
    Rendering,
    statement_place,
    statements_of,
    working_instances,
)
from agent.jobspec.errors import PluginError, Problem, Severity, SpecError, errors_first
from agent.jobspec.instances import TemplateSource, templates_of
from agent.jobspec.intervals import interval_of
from agent.jobspec.python_calls import Kind, step_kind
from agent.jobspec.render.declared_tables import declared_tables
from agent.jobspec.statements.ignore_comments import BATCH_SIZE, or_ignore
from agent.jobspec.statements.model import Mark, Task
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import milliseconds, moment

KEY: Final = "behavior.batch_size"
_PROBLEMS_MAX: Final = 10  # about the statements of one instance
_LATER: Final = END + timedelta(days=33, hours=2, minutes=22)
_START_VARIABLE: Final = re.compile(r"\b(DSTART|START_DATE)\b")  # a script can also read its environment
_END_VARIABLE: Final = re.compile(r"\b(DEND|END_DATE)\b")
_BOUNDS: Final = frozenset({Mark.START, Mark.END})
_NAMES: Final = {
    Mark.START: "the start of its window",
    Mark.END: "the end of its window",
    Mark.SCHEDULED_TIME: "its scheduled time",
}
_GROUP: Final = f"filter with {DATE_RANGE}, and select or group by the row's own date"


class _Instance(NamedTuple):
    """An instance, rendered for one window and again with each of its times changed.

    Attributes:
        by_items: the times on which its `for_each` values depend.
    """

    planned: Planned
    code: Code
    variants: Mapping[Mark, Code]
    items: str
    by_items: frozenset[Mark]

    @property
    def templated(self) -> frozenset[Mark]:
        """The times that its templates print anywhere, even in a comment."""
        return self.by_items.union(mark for mark, variant in self.variants.items() if variant.work != self.code.work)


class BatchTrial:
    """A job's instances, rendered for a batch. The constructor raises SpecError and PluginError."""

    def __init__(self, bundle: Bundle, assets: Mapping[str, bytes], file: str) -> None:
        self._bundle = bundle
        self._file = file
        self._assets = assets
        base, others = _renderings(bundle, assets, END)
        tables = [declared_tables(one.bundle, one.at).tables for one in (base, *others.values())]
        self._declares_dated_table = any(other != tables[0] for other in tables)
        self._instances = list(_instances(base, others))

    @property
    def uses_window(self) -> bool:
        """Whether the templates of each task or step use both ends of the window."""
        return all(one.templated >= _BOUNDS for one in self._instances if one.planned.place is Place.TASK)

    def errors(self) -> list[Problem]:
        """Return the errors that no comment can silence."""
        messages = [message for instance in self._instances for message in _rejections(instance)]
        if self._declares_dated_table or any(map(_has_dated_destination, self._instances)):
            messages.append("conflicts with a date in a table name, because a batch would use one table for all days")
        return [Problem(self._file, 1, 1, KEY, message) for message in dict.fromkeys(messages)]

    def findings(self, scripts: Mapping[str, str]) -> list[Problem]:
        """Return the other signs that a batch would write wrong data. `scripts` has those in the job's `files`."""
        instances = self._with_distinct_times()
        found = self._of_code(instances, scripts)
        # The job's `env` reaches every step, so a variable that is meant for one step can hide another one's mistake.
        programs = [instance for instance in instances if not instance.code.is_sql]
        narrowed = [self._without_unread_variables(instance, scripts) for instance in programs]
        if narrowed != programs:
            hidden = [problem for problem in self._of_code(narrowed, scripts) if problem not in found]
            found += map(_about_unread_env, hidden)
        return found

    def _of_code(self, instances: Sequence[_Instance], scripts: Mapping[str, str]) -> list[Problem]:
        found: list[Problem] = []
        of_tasks = []
        for instance in instances:
            found += errors_first(self._of_statements(instance))[:_PROBLEMS_MAX]
            if instance.code.is_sql:
                continue
            spec = spec_of(self._bundle.job, instance.planned.name)
            reads = reads_of(spec, instance.code, instance.variants, scripts)
            reads = reads._replace(marks=(reads.marks | instance.by_items) - {Mark.KEY})
            is_function = step_kind(spec.config).kind is Kind.FUNCTION
            found += self._of_reads(instance.planned.name, reads, is_function=is_function)
            of_tasks += [reads] if is_function else []
        if of_tasks and not any(one.marks or one.may_read_more or BATCH_SIZE in one.ignored for one in of_tasks):
            message = "the function never reads its window, so one call would mark all days of a batch as loaded"
            found.append(self._error(message, "add a `run` argument, and use run.start and run.end, or run.days"))
        return list(dict.fromkeys(found))

    def _without_unread_variables(self, instance: _Instance, scripts: Mapping[str, str]) -> _Instance:
        """Return an instance without those entries of the job's `env` that its own code never names."""
        job = self._bundle.job
        spec = spec_of(job, instance.planned.name)
        of_job = {template.name for template in templates_of(job, spec) if template.source is TemplateSource.JOB}
        unread = unread_variables(spec, instance.code, of_job, scripts)

        def narrowed(code: Code) -> Code:
            return code._replace(work={name: text for name, text in code.work.items() if name not in unread})

        variants = {mark: narrowed(variant) for mark, variant in instance.variants.items()}
        return instance._replace(code=narrowed(instance.code), variants=variants)

    def _with_distinct_times(self) -> list[_Instance]:
        """Return the instances, rendered so that the scheduled date cannot be mistaken for the window's end."""
        if any(Mark.SCHEDULED_TIME in instance.templated for instance in self._instances):
            with suppress(SpecError, PluginError):
                return list(_instances(*_renderings(self._bundle, self._assets, _LATER)))
        return self._instances

    def _error(self, message: str, advice: str) -> Problem:
        return Problem(self._file, 1, 1, KEY, message, hint=or_ignore(advice, BATCH_SIZE, "#"))

    def _of_reads(self, name: str, reads: Reads, *, is_function: bool) -> Iterator[Problem]:
        if BATCH_SIZE in reads.ignored:
            return
        subject = "the function" if is_function and not self._bundle.job.steps else name
        advice = "use run.start and run.end, or run.days" if is_function else "use both ends of the window"
        bounds = reads.marks & _BOUNDS
        if len(bounds) == 1 and not reads.may_read_more:
            yield self._error(f"{subject} uses only {_NAMES[next(iter(bounds))]}, so a batch would skip days", advice)
        elif Mark.SCHEDULED_TIME in reads.marks:
            yield self._error(f"{subject} uses its scheduled time, which is the same for all days of a batch", advice)

    def _of_statements(self, instance: _Instance) -> Iterator[Problem]:
        window = _window_of_tick(self._bundle)
        variables = instance.code.variables
        task = Task(
            tick=window.end - window.start or timedelta(days=1), ends={variables["DEND"], variables["DEND"][:10]}
        )
        statements = statements_of(instance.code, instance.variants, task)
        has_whole_days = window.start.time() == window.end.time() == time() and "END_DATE" in variables
        window_filter = DATE_RANGE if has_whole_days else TIME_RANGE
        judge = BatchJudge([one for _query, one in statements], window_filter, has_items=bool(instance.by_items))
        for query, statement in statements:
            if BATCH_SIZE not in statement.ignored and (finding := next(judge.findings(statement), None)):
                place = statement_place(self._bundle, instance.planned, query, statement.line)
                hint = or_ignore(finding[1], BATCH_SIZE)
                severity = Severity.WARNING if finding == UNPARSED else Severity.ERROR
                message = f"this statement {finding[0]}"
                yield replace(place, key=place.key or KEY, message=message, hint=hint, severity=severity)


def _about_unread_env(problem: Problem) -> Problem:
    message = f"ignoring the job's `env` variables that it never reads, {problem.message}"
    return replace(problem, message=message, severity=Severity.WARNING, check=Check.BATCH_WINDOW)


def _renderings(bundle: Bundle, assets: Mapping[str, bytes], at: datetime) -> tuple[Rendering, dict[Mark, Rendering]]:
    others = {
        Mark.START: Rendering(bundle, assets, start=OTHER_START, at=at),
        Mark.END: Rendering(bundle, assets, end=OTHER_END, at=at),
        Mark.SCHEDULED_TIME: Rendering(bundle, assets, at=OTHER_END),
    }
    return Rendering(bundle, assets, at=at), others


def _instances(base: Rendering, others: Mapping[Mark, Rendering]) -> Iterator[_Instance]:
    for planned in working_instances(base.bundle):
        items = base.items(planned)
        by_items = frozenset(mark for mark, other in others.items() if other.items(planned) != items)
        variants = {mark: other.code(planned) for mark, other in others.items()}
        yield _Instance(planned, base.code(planned), variants, items, by_items)


def _window_of_tick(bundle: Bundle) -> Interval:
    """Return the window of some tick. Without a valid schedule or window, it is empty."""
    with suppress(ValueError, OverflowError):  # other checks report them
        tick_ms = Timeline.of(replace(bundle.job.schedule, end_date="")).next_ms(milliseconds(END))
        return interval_of(replace(bundle, interval=None), END if tick_ms is None else moment(tick_ms))
    return Interval(END, END)


def _rejections(instance: _Instance) -> Iterator[str]:
    name = instance.planned.name
    for mark in (Mark.START, Mark.END):
        yield from _misuses(instance.code, instance.variants[mark])
    writes = instance.planned.place is Place.TASK or instance.code.is_sql or instance.code.queries
    if writes and (only := _only_time_used(instance)):  # other hooks may just send a message
        yield f"{name} uses only {_NAMES[only]}, so a batch would skip days; use both ends of the window"


def _misuses(code: Code, other: Code) -> Iterator[str]:
    for name, (query, dialect) in code.queries.items():
        other_query, _dialect = other.queries.get(name, ("", ""))
        if query != other_query:
            from agent.jobspec.statements.bounds import rejected_misuse  # sqlglot is slow to import

            if misuse := rejected_misuse(query, other_query, dialect):
                yield f"{name} {misuse}, which is wrong for a batch of days; {_GROUP}"


def _only_time_used(instance: _Instance) -> Mark | None:
    """Return the single time that an instance's whole text names, if it names neither both ends nor none."""
    text = "\n".join([*instance.code.work.values(), instance.items])
    uses_start = Mark.START in instance.templated or bool(_START_VARIABLE.search(text))
    uses_end = Mark.END in instance.templated or bool(_END_VARIABLE.search(text))
    if uses_start != uses_end:
        return Mark.START if uses_start else Mark.END
    return Mark.SCHEDULED_TIME if Mark.SCHEDULED_TIME in instance.templated and not uses_start else None


def _has_dated_destination(instance: _Instance) -> bool:
    destination = instance.code.variables["JOB_DESTINATION"]
    return any(variant.variables["JOB_DESTINATION"] != destination for variant in instance.variants.values())

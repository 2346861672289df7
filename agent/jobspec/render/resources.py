"""The resources that a job reads and writes, such as `bigquery://shop:raw.orders`.

They connect jobs: who writes a resource is upstream of those who read it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cache
from typing import Final

from agent.jobspec.bundle import Bundle, spec_of
from agent.jobspec.cron_entries import scheduled_bundles
from agent.jobspec.errors import Problem, Severity, SpecError
from agent.jobspec.files.asset_parsers import NAME_CHARACTERS_MAX, RUN_VALUE, Read, Sources, sources_of
from agent.jobspec.files.project import BIGQUERY_PROJECT
from agent.jobspec.instances import plugin_key, task_path, tasks_of
from agent.jobspec.jobspec import HookSpec, StepSpec, TaskSpec
from agent.jobspec.needed_ticks import past_kind
from agent.jobspec.render import for_each
from agent.jobspec.render.compile import STEPS_MAX, Compiled, raw_config, render_instance, spec_file
from agent.jobspec.render.declared_tables import Named, declared_tables, declares_tables
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_warnings import incremental_warnings, unbuilt_days
from agent.jobspec.tables.sql_drivers import bigquery_name, driver_dialect
from agent.jobspec.template import Budget
from agent.jobspec.template.errors import ValueRefused
from agent.jobspec.template_lookups import MASK, TaskOutputs
from agent.jobspec.yaml_document import shorten
from agent.util.table_names import DATE, whole_name
from prime._dbt_contract import LISTING

READS_MAX: Final = 2000  # P12: the tables of all values of a `for_each`
SAME_CHARACTERS_MAX: Final = 256 * 1024  # of queries that are searched although the item seems to be in no name
_CHARACTERS_A_STEP: Final = 2  # of a query whose tables are searched, in the steps of a template's budget
_LATER: Final = timedelta(days=403, hours=13)  # after it, year, month, day and hour are different
_DATE: Final = re.compile(r"\d{4}")  # a number that can be one
_DIGITS: Final = re.compile(r"(\d+)")
_BRANCH_BY_ITEM: Final = re.compile(r"\{\{(?=[^{}]*\.item\b)[^{}]*?(?<![.$])\b(if|with|range|eq|ne)\b")
_NAME_THEM: Final = "list the jobs that write them under `dependencies`"
_NAME_IT: Final = "add this job to the `dependencies` of its downstream jobs"


@dataclass(frozen=True, slots=True, kw_only=True)
class Resources:
    """What the task of a job reads and writes (docs/design/reads.md, "Comparing names").

    Attributes:
        destination: the resource that it writes, "" if unknown. With `for_each`, that of the first value.
        sources: the resources that it reads, sorted. With `for_each`, those of the first value.
        destinations: what it writes for all values, sorted; () = just `destination`.
        reads: what it reads for all values, with the rules of the dialect, sorted.
        problems: warnings about tables that cannot be found.
    """

    destination: str = ""
    sources: tuple[str, ...] = ()
    destinations: tuple[str, ...] = ()
    reads: tuple[Read, ...] = ()
    problems: tuple[Problem, ...] = ()


def resources_of(bundle: Bundle, task: Compiled) -> Resources:
    """Return the resources of one instance. task: the rendered task of the bundle's job."""
    return _resources(task, _sources(bundle, task))


def run_resources(
    bundle: Bundle,
    task: Compiled,
    at: datetime,
    secrets: Mapping[str, str],
    assets: Mapping[str, bytes],
    outputs: Mapping[str, TaskOutputs] | None = None,
) -> Resources:
    """Return the resources of one run. Its `sources` are those of all known values of `for_each`.

    The arguments are those of `lasting_resources`, and the `outputs` of the run's instances if they are known.
    """
    found = resources_of(bundle, task)
    trials = _Trials(bundle, task.instance, secrets, assets, outputs)
    if items := trials.items(at):
        each = (trials.resources(at, item) or Resources() for item in items)
        found = replace(found, sources=tuple(sorted({source for one in each for source in one.sources})))
    return found


def with_declared(bundle: Bundle, tasks: Sequence[Resources], at: datetime) -> Resources:
    """Return the `run_resources` of the task or all steps together with the `reads` and `writes` of that run."""
    return joined([_of_names(declared_tables(bundle, at).tables.values()), *tasks])


def tried_resources(
    bundle: Bundle, at: datetime, secrets: Mapping[str, str], assets: Mapping[str, bytes]
) -> Resources | None:
    """Render the task or the steps and return their `job_resources`, None if none can be rendered."""
    found = (_tried(one, at, secrets, assets) for one in scheduled_bundles(bundle))
    known = [one for one in found if one is not None]
    return joined(known) if known else None


def _tried(bundle: Bundle, at: datetime, secrets: Mapping[str, str], assets: Mapping[str, bytes]) -> Resources | None:
    names = (name for name, task in tasks_of(bundle.job).items() if not bundle.job.steps or _has_tables(bundle, task))
    tasks = list(filter(None, (_Trials(bundle, name, secrets, assets).task(at, None) for name in names)))
    return job_resources(bundle, tasks, at, secrets, assets) if tasks or bundle.job.steps else None


def job_resources(
    bundle: Bundle, tasks: Sequence[Compiled], at: datetime, secrets: Mapping[str, str], assets: Mapping[str, bytes]
) -> Resources:
    """Return the `lasting_resources` of the rendered task or steps, with `reads`, `writes` and dbt's models."""
    declared = [_lasting_declared(bundle, at)] if declares_tables(bundle.job) else []
    if listed_tasks(bundle):
        declared.append(_of_models(bundle, assets))
    elif warnings := _about_incremental(bundle, dbt_models.Graph()):
        declared.append(Resources(problems=warnings))
    found = joined([*declared, *(lasting_resources(bundle, task, at, secrets, assets) for task in tasks)])
    return replace(found, sources=(), reads=()) if bundle.job.schedule.continuous else found  # it waits for no writer


def joined(steps: Sequence[Resources]) -> Resources:
    """Return the resources of a job from those of its steps. Its `destination` is the last one that a step has."""
    if len(steps) == 1:
        return steps[0]
    destinations = {name: None for step in steps for name in step.destinations or (step.destination,) if name}
    return Resources(
        destination=next((step.destination for step in reversed(steps) if step.destination), ""),
        sources=tuple(sorted({name for step in steps for name in step.sources})),
        destinations=tuple(sorted(destinations)) if len(destinations) > 1 else (),
        reads=tuple(sorted({read for step in steps for read in step.reads})),
        problems=tuple(dict.fromkeys(problem for step in steps for problem in step.problems)),
    )


def _has_tables(bundle: Bundle, task: TaskSpec | HookSpec) -> bool:
    plugin = bundle.plugins[task.name]
    return bool(plugin.asset_parsers or plugin.destination_urn_template)


def lasting_resources(
    bundle: Bundle, task: Compiled, at: datetime, secrets: Mapping[str, str], assets: Mapping[str, bytes]
) -> Resources:
    """Return the resources of all runs of a job: in a name, `*` stands for a date that changes from run to run.

    The job that writes `events_20260301` on one day is thus upstream of the job that reads the table of any day.

    Args:
        task: the rendered task of the bundle's job at the scheduled time `at`.
        secrets: the existing secrets, as `Masked`.
        assets: {path: raw bytes}.
    """
    if not _has_tables(bundle, spec_of(bundle.job, task.instance)):
        return Resources()
    trials = _Trials(bundle, task.instance, secrets, assets)
    items = trials.items(at)
    if items:
        task = trials.task(at, items[0]) or task
    sources = _sources(bundle, task)
    found = _resources(task, sources)
    # Without an item: stored rows have the names that this gives, and are compared with new ones as texts.
    if _has_date(found) and (later := trials.task(at + _LATER, None)) is not None:
        found = _without_dates(found, resources_of(bundle, _with_known_queries(later, sources)))
    if items:
        found = _with_all_values(found, trials, items, at)
    unknown = _unknown_names(trials, found, sources, values_known=bool(items))
    found = replace(found, problems=tuple(dict.fromkeys((*found.problems, *unknown))))
    return _with_driver(trials, task, found, sources) if bundle.plugins[trials.spec.name].origin == "sql" else found


def _with_driver(trials: _Trials, task: Compiled, found: Resources, sources: Sources) -> Resources:
    """Add what follows from an `sql` task's database: BigQuery's names, and a warning if DIALECT is needed."""
    config = {**task.environment, **task.secrets}
    chosen = config.get("DIALECT", "").strip().lower()
    dialect = chosen or driver_dialect(config)
    if dialect and not chosen:
        proper = _sources(trials.bundle, replace(task, environment={**task.environment, "DIALECT": dialect}))
        if {name.lower() for name in proper.names} - {name.lower() for name in sources.names}:
            text = f"prime misses tables in this query unless it is parsed as {dialect}; add `DIALECT: {dialect}`"
            warning = _warning(trials.bundle, f"{task_path(trials.spec)}.config", text)
            found = replace(found, problems=(*found.problems, warning))
    project = trials.bundle.variables.get(BIGQUERY_PROJECT)
    if not project or dialect != "bigquery":
        return found
    written = set(found.destinations or (found.destination,))
    written |= {bigquery_name(name, config, project) for name in written}
    reads = [read._replace(name=name) for read in found.reads if (name := bigquery_name(read.name, config, project))]
    return replace(found, destinations=tuple(sorted(written - {""})), reads=tuple(sorted({*found.reads, *reads})))


def _sources(bundle: Bundle, task: Compiled) -> Sources:
    parsers = bundle.plugins[spec_of(bundle.job, task.instance).name].asset_parsers
    return sources_of(parsers, task.files, {**task.environment, **task.secrets})


def _resources(task: Compiled, sources: Sources) -> Resources:
    destination = task.environment.get("JOB_DESTINATION", "")
    if MASK in destination or len(destination) > NAME_CHARACTERS_MAX:
        destination = ""
    return Resources(destination=destination, sources=sources.names, reads=sources.reads, problems=sources.problems)


@dataclass(slots=True)
class _Trials:
    """Renders the task or one step of a job for other times and values.

    Attributes:
        budget: for all values together (P12).
        queries: those that the budget has paid for. Their tables are cached.
        searched: their characters.
    """

    bundle: Bundle
    name: str
    secrets: Mapping[str, str]
    assets: Mapping[str, bytes]
    outputs: Mapping[str, TaskOutputs] | None = None
    budget: Budget = field(default_factory=lambda: Budget(STEPS_MAX))
    queries: set[tuple[str, str]] = field(default_factory=set)
    searched: int = 0

    @property
    def spec(self) -> TaskSpec:
        """The task or the step."""
        spec = spec_of(self.bundle.job, self.name)
        assert isinstance(spec, TaskSpec)
        return spec

    def items(self, at: datetime) -> tuple[str, ...]:
        """Return the values of `for_each` as JSON, none if they are not known."""
        if self.spec.for_each is None:
            return ()
        try:
            return for_each.items_of(self.bundle, self.name, scheduled_at=at, started_at=at, outputs=self.outputs) or ()
        except SpecError:  # the dry run reports it
            return ()

    def task(self, at: datetime, item: str | None, budget: Budget | None = None) -> Compiled | None:
        """Return the rendered task, or None. With a budget, a single text that cannot be rendered gives None too."""
        try:
            made = render_instance(
                self.bundle,
                self.name,
                scheduled_at=at,
                started_at=at,
                secrets=self.secrets,
                assets=self.assets,
                outputs=self.outputs,
                item=item,
                budget=budget,
            )
        except SpecError:
            return None
        return None if budget is not None and made.problems else made.compiled

    def resources(self, at: datetime, item: str) -> Resources | None:
        """Return the resources for one value, None if it cannot be rendered or the budget is used up."""
        task = None if self.budget.used_up else self.task(at, item, self.budget)
        if task is None:
            return None
        sources = _sources(self.bundle, task)
        searched = sum(len(text) for _file, text in set(sources.queries) - self.queries)
        self.queries.update(sources.queries)
        self.searched += searched
        try:
            self.budget.spend(sum(map(len, task.files.values())), searched // _CHARACTERS_A_STEP)
        except ValueRefused:
            return None
        return _resources(task, sources)

    def branches_by_item(self, sources: Sources) -> bool:
        """Return whether the template of a query has a condition or a loop that reads the item."""
        files = {file for file, _text in sources.queries}
        texts = [self.assets.get(file, b"").decode(errors="replace") for file in files]
        texts += raw_config(self.bundle, self.spec).values() if "" in files else ()
        return any(map(_BRANCH_BY_ITEM.search, texts))

    def names_vary(self, at: datetime) -> bool:
        """Return whether the templates put the item into the name of a resource, as far as can be seen without one."""
        task = self.task(at, None)
        if task is None:
            return True
        sources = _sources(self.bundle, task)
        destination = _resources(task, sources).destination
        return bool(sources.unknown or RUN_VALUE.search(destination) or self.branches_by_item(sources))


# -- reads and writes --------------------------------------------------------------------------------------------------


def _lasting_declared(bundle: Bundle, at: datetime) -> Resources:
    """Return the tables in `reads` and `writes`, with `*` for the dates that change."""
    tables, problems = declared_tables(bundle, at)
    dated = [key for key, table in tables.items() if _DATE.search(table.name)]
    later = declared_tables(bundle, at + _LATER).tables if dated else {}
    for key in filter(later.__contains__, dated):
        tables[key] = tables[key]._replace(name=_lasting_name(tables[key].name, [later[key].name]))
    return replace(_of_names(tables.values()), problems=problems)


def listed_tasks(bundle: Bundle) -> dict[str, TaskSpec]:
    """Return the task or the steps that run dbt and whose config may ask for their models, by name."""
    asking = dbt_models.asking_tasks(bundle.job)
    return {name: task for name, task in _dbt_tasks(bundle).items() if name in asking}


def _dbt_tasks(bundle: Bundle) -> dict[str, TaskSpec]:
    names = {"dbt", *(name for name, plugin in bundle.plugins.items() if plugin.origin == "dbt")}
    return {name: task for name, task in tasks_of(bundle.job).items() if task.name in names}


def _about_incremental(bundle: Bundle, graph: dbt_models.Graph) -> tuple[Problem, ...]:
    """Return the warnings about the incremental models of a job that runs dbt."""
    tasks = _dbt_tasks(bundle)
    if not tasks:
        return ()
    found = [_warning(bundle, key, text) for key, text in incremental_warnings(bundle.job, tasks, graph)]
    if not past_kind(bundle.job, bundle.preset).closes_earlier:
        found += unbuilt_days(bundle.job, tasks, graph)
    return tuple(found)


def _of_models(bundle: Bundle, assets: Mapping[str, bytes]) -> Resources:
    """Return the tables of the dbt models that the command line has listed."""
    task = next(iter(listed_tasks(bundle).values()))
    key = f"{task_path(task)}.config.{dbt_models.KEY}"
    if LISTING not in assets:
        text = "the dbt model list is missing; fix the job's errors, and apply it again"
        return Resources(problems=(_warning(bundle, key, text),) if task.config[dbt_models.KEY] == "true" else ())
    try:
        graph = dbt_models.decode(assets[LISTING])
    except ValueError as error:
        return Resources(problems=(Problem(spec_file(bundle.job), 1, 1, key, f"{LISTING}: {error}"),))
    names = sorted(graph.writes | graph.reads)
    written = graph.writes
    named = [Named(whole_name(name, bundle.project), is_short=True, is_written=name in written) for name in names]
    return replace(_of_names(named), problems=_about_incremental(bundle, graph))


def _of_names(tables: Collection[Named]) -> Resources:
    written = list(dict.fromkeys(table.name for table in tables if table.is_written))
    reads = sorted({Read(table.name, any_case=table.is_short) for table in tables if not table.is_written})
    return Resources(
        destination=written[0] if written else "",
        sources=tuple(sorted({read.name for read in reads})),
        destinations=tuple(sorted(written)) if len(written) > 1 else (),
        reads=tuple(reads),
    )


# -- for_each ----------------------------------------------------------------------------------------------------------


def _with_all_values(first: Resources, trials: _Trials, items: Sequence[str], at: datetime) -> Resources:
    """Add the `reads` and `destinations` of all values to the resources of the first one."""
    later_items = trials.items(at + _LATER) or items
    seen: set[Resources] = set()
    reads: set[Read] = set()
    destinations: set[str] = set()
    problems: dict[str, Problem] = {}  # one for each file: a wrong query is wrong for most values
    names_vary = cache(lambda: trials.names_vary(at))
    for number, item in enumerate(items):
        if len(seen) == 1 and trials.searched > SAME_CHARACTERS_MAX and not names_vary():
            break  # as in `WHERE country = '{{ .item }}'`
        found = trials.resources(at, item)
        if found is not None and found not in seen:
            seen.add(found)
            later_item = later_items[min(number, len(later_items) - 1)]
            if _has_date(found) and (later := trials.resources(at + _LATER, later_item)) is not None:
                found = _without_dates(found, later)
        elif found is not None:
            continue
        if trials.budget.used_up or len(reads) + len(set(found.reads if found else ()) - reads) > READS_MAX:
            if len(seen) > 1 or names_vary():
                problems[for_each.key_of(trials.spec)] = _left_out(trials, number, len(items))
            break
        if found is None:
            text = f"cannot render the task for item {shorten(item)}, so its tables are unknown"
            problems.setdefault("task", _warning(trials.bundle, for_each.key_of(trials.spec), text))
            continue
        reads.update(found.reads)
        destinations.add(found.destination)
        problems |= {problem.file: problem for problem in found.problems if problem.file not in problems}
    destinations.discard("")
    return replace(
        first,
        destinations=() if destinations == {first.destination} else tuple(sorted(destinations)),
        reads=tuple(sorted(reads)) or first.reads,
        problems=(*first.problems, *problems.values()),
    )


def _left_out(trials: _Trials, counted: int, values: int) -> Problem:
    why = "the templates are too large" if trials.budget.used_up else f"the task reads over {READS_MAX} tables"
    text = f"tables are inferred for only the first {counted} of {values} values, because {why}; {_NAME_THEM}"
    return _warning(trials.bundle, for_each.key_of(trials.spec), text)


def _unknown_names(trials: _Trials, found: Resources, sources: Sources, *, values_known: bool) -> Iterator[Problem]:
    """Yield warnings about tables whose names exist only in a run. sources: those of the trial."""
    bundle = trials.bundle
    path = task_path(trials.spec)
    writes = RUN_VALUE.search(found.destination) is not None
    if not (bundle.job.dependencies or _names_reads(bundle, trials.spec)):
        for file, line, word in sources.hidden:
            text = (
                f"prime cannot see which tables {word} reads; {_NAME_THEM}, or put /* @ignoreupstream */ before {word}"
            )
            yield (
                Problem(file, line, 1, "", text, Severity.WARNING) if file else _warning(bundle, f"{path}.config", text)
            )
    if trials.spec.for_each is not None and not values_known:
        unknown = "the values are only known at run time"
        if sources.unknown or trials.branches_by_item(sources):
            yield _warning(
                bundle,
                for_each.key_of(trials.spec),
                f"{unknown}, so the task's input tables are unknown; {_NAME_THEM}",
            )
        if writes:
            yield _warning(
                bundle, for_each.key_of(trials.spec), f"{unknown}, so the output table is unknown; {_NAME_IT}"
            )
        return
    for file in sources.unknown:
        text = f"the query reads tables whose names are only known at run time; {_NAME_THEM}"
        yield Problem(file, 1, 1, "", text, Severity.WARNING) if file else _warning(bundle, f"{path}.config", text)
    if writes:
        yield _warning(bundle, plugin_key(path), f"the output table is only known at run time; {_NAME_IT}")


def _names_reads(bundle: Bundle, task: TaskSpec) -> bool:
    return bool(bundle.job.reads or (isinstance(task, StepSpec) and task.reads))


def _warning(bundle: Bundle, key: str, text: str) -> Problem:
    return Problem(spec_file(bundle.job), 1, 1, key, text, Severity.WARNING)


# -- dates -------------------------------------------------------------------------------------------------------------


def _has_date(found: Resources) -> bool:
    return any(_DATE.search(name) for name in (found.destination, *found.sources))


def _with_known_queries(later: Compiled, sources: Sources) -> Compiled:
    """Return a task with the queries of `sources` in place of those that differ only in numbers outside of names.

    They read the same tables, and these are cached. Most queries have their dates only in conditions.
    """
    named = {number for name in sources.names for number in _DIGITS.findall(name)}
    files = dict(later.files)
    for path, text in sources.queries:
        first = _DIGITS.split(text)
        second = _DIGITS.split(files.get(path, b"").decode(errors="replace"))
        alike = path in files and first[::2] == second[::2]
        if alike and not any(one != other and one in named for one, other in zip(first, second, strict=True)):
            files[path] = text.encode()
    return replace(later, files=files)


def _without_dates(found: Resources, other: Resources) -> Resources:
    """Replace the dates in all names. other: the resources of another run."""
    sources = dict.fromkeys(other.sources)
    reads = dict.fromkeys(read.name for read in other.reads)
    return replace(
        found,
        destination=_lasting_name(found.destination, [other.destination]),
        sources=tuple(sorted({_lasting_name(source, sources) for source in found.sources})),
        reads=tuple(sorted({read._replace(name=_lasting_name(read.name, reads)) for read in found.reads})),
    )


def _lasting_name(name: str, others: Collection[str]) -> str:
    """Replace the numbers of a name that are different in the most similar of the names of another run."""
    if name in others:
        return name
    pieces = _DIGITS.split(name)  # texts at even places, numbers at odd ones
    alike = [other for other in map(_DIGITS.split, others) if other[::2] == pieces[::2]]
    if not alike:
        return name
    nearest = max(
        alike, key=lambda other: sum(piece == other_piece for piece, other_piece in zip(pieces, other, strict=True))
    )
    return "".join(piece if piece == other_piece else DATE for piece, other_piece in zip(pieces, nearest, strict=True))

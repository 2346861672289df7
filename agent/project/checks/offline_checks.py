"""Checks and trial renderings of a project folder. They need no agent."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from hashlib import sha256
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from agent.errors import PrimeError
from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import EXECUTOR_KEY, Bundle
from agent.jobspec.checks.batch_checks import consumed_batches
from agent.jobspec.checks.batch_templates import KEY as BATCH_KEY
from agent.jobspec.checks.code_checks import code_problems
from agent.jobspec.checks.compare_checks import compare_problems
from agent.jobspec.checks.dry_run import can_be_tried, try_bundle, unrelated, without_reported
from agent.jobspec.checks.event_readers import endless_waits, is_event_job, why_not_followed
from agent.jobspec.checks.job_checks import (
    check_files,
    check_job,
    dependency_key,
    encoding_problems,
    relocate,
    without_schedule,
)
from agent.jobspec.checks.lookback_checks import lookback_problems
from agent.jobspec.checks.mistakes.all_checks import likely_mistakes
from agent.jobspec.checks.partition_sql import partition_sql_warnings
from agent.jobspec.checks.review import review
from agent.jobspec.checks.trigger_checks import Links, conflicts
from agent.jobspec.checks.window_checks import window_warnings
from agent.jobspec.errors import (
    PluginError,
    Position,
    Problem,
    Severity,
    SpecError,
    as_forecast,
    has_errors,
    in_text_order,
)
from agent.jobspec.files import params
from agent.jobspec.files.job import JobSpec, ParsedJob
from agent.jobspec.files.params import Value
from agent.jobspec.files.plugin import BUILTIN, Plugin, script_asset
from agent.jobspec.files.pools import pools_of
from agent.jobspec.files.project import project_positions
from agent.jobspec.instances import plugin_key, tasks_of, written_instances
from agent.jobspec.limits import size_problems
from agent.jobspec.partitions import key_problem, member_spec, split_member
from agent.jobspec.project_files import OPTIMUS_FILE
from agent.jobspec.render.compile import Compiled, compile_instance
from agent.jobspec.render.config_names import ConfigNames, config_names
from agent.jobspec.render.resources import Resources, job_resources, tried_resources
from agent.jobspec.template_lookups import Masked
from agent.jobspec.watchers import SUFFIX
from agent.jobspec.yaml_document import nearest, nearest_to_few
from agent.plugins import with_shipped
from agent.project.checks.families import family_problems
from agent.project.checks.python_syntax import syntax_problems
from agent.project.checks.task_inputs import input_warnings
from agent.project.checks.unsent_dotenv import unsent_dotenv_warnings
from agent.project.checks.unsent_files import unsent_file_warnings
from agent.project.command_packages import unpackable_requirements
from agent.project.folder import Folder, FolderJob, JobOnDisk, entries_of
from agent.project.layout import ASSETS
from agent.project.plugin_folder import likely_name
from agent.project.sent_files import Packed
from agent.project.used_files import passwords_in_used
from agent.util.text import listed

if TYPE_CHECKING:
    from agent.runtable.indexes.job_graph import JobGraph

TRIAL_AT: Final = datetime(2026, 1, 1, tzinfo=UTC)  # any time will do: the trial checks whether the texts compile


class NoSuchJob(PrimeError):
    """The folder has no job of that name. problems: the errors of the files in which no name could be read."""

    def __init__(self, message: str, problems: Collection[Problem]) -> None:
        super().__init__(message)
        self.problems = tuple(problems)


@dataclass(slots=True)
class Report:
    """The result of `validate`."""

    jobs: int = 0
    problems: list[Problem] = field(default_factory=list)

    def of(self, severity: Severity) -> list[Problem]:
        """Return the problems of one severity."""
        return [problem for problem in self.problems if problem.severity is severity]


def validate(
    folder: Folder, below: Path | None = None, *, elsewhere: bool = False, jobs: Iterable[FolderJob] | None = None
) -> Report:
    """Check the project, its presets and plugins, and every job. The report has all problems of all files.

    below: check only the jobs in this folder, or this one file. Of other files, only errors are reported then.
    elsewhere: an agent may have plugins that the folder does not have.
    jobs: those to check, if the caller has read them.
    """
    report = Report()
    by_path = []
    resources: dict[str, Resources] = {}
    unreadable = set()
    namespaces = {}
    families = []
    checked_jobs = jobs_below(folder, below) if jobs is None else jobs
    for job in checked_jobs:
        namespaces[job.file.path] = job.namespace
        parsed, problems, resources[job.file.path] = check(folder, job, elsewhere=elsewhere)
        report.problems += problems
        by_path.append((job.file.path, parsed))
        if parsed.draft is None:
            unreadable.add(likely_name(job.file.text))
        elif parsed.draft.partitions and folder.project is not None and not has_errors(problems):
            families.append((job, parsed.draft))
    report.jobs = len(by_path)
    report.problems += duplicate_names(by_path)
    report.problems += family_problems([parsed for _path, parsed in by_path])
    report.problems += _foreign_inputs(by_path, namespaces)
    report.problems += _consumed_batches(by_path)
    if not elsewhere:  # otherwise the agent checks them, against all the families that it has
        report.problems += _shared_table_warnings(folder, families, resources)
    if below is None and folder.project is not None:
        report.problems += _between(folder.project.name, by_path, unreadable)
        report.problems += _triggers(
            folder.project.name, by_path, namespaces, is_complete=not (elsewhere or unreadable)
        )
        report.problems += _after_manual_jobs(folder.project.name, by_path)
        if not has_errors(report.problems) and _has_upstreams(by_path, resources):
            report.problems += _in_graph(folder, folder.project.name, by_path, resources)
    # Unreadable files are known only now. An error in a this.yaml is reported once, not for each job below it.
    own = [problem for problem in folder_problems(folder) if below is None or _concerns(problem, folder, below)]
    report.problems = list(dict.fromkeys([*own, *report.problems]))
    return report


def jobs_below(folder: Folder, below: Path | None) -> Iterable[FolderJob]:
    """Return the jobs in a folder or file, or all. The other files of a project have none."""
    return () if _is_other(folder, below) else folder.jobs(below)


def _concerns(problem: Problem, folder: Folder, below: Path) -> bool:
    """Return whether a problem matters to a check of one path."""
    return problem.severity is Severity.ERROR or problem.file == folder.name(below) or problem in folder.ignored


def folder_problems(folder: Folder) -> list[Problem]:
    """Return the problems of the folder's own files. One that concerns a key of the project file gets its place."""
    problems = list(folder.problems)
    file = folder.project_file
    if not any(_lacks_place(problem, file) for problem in problems):
        return problems
    positions = project_positions(folder.read(folder.root / file), file)
    return [relocate(problem, file, positions) if _lacks_place(problem, file) else problem for problem in problems]


def _lacks_place(problem: Problem, file: str) -> bool:
    return problem.file == file and bool(problem.key) and (problem.line, problem.column) == (1, 1)


def duplicate_names(jobs: Iterable[tuple[str, ParsedJob]]) -> Iterator[Problem]:
    """Yield a problem for each name that another job of the project has. jobs: with the paths of their files."""
    listed_jobs = list(jobs)
    drafts = ((path, parsed.draft) for path, parsed in listed_jobs if parsed.draft is not None)
    names = {job.name + SUFFIX: f"the watcher of {path}" for path, job in drafts if job.trigger and job.trigger.watcher}
    for path, parsed in listed_jobs:
        name = parsed.draft.name if parsed.draft is not None else ""
        first = names.setdefault(name, path)
        if name and first != path:
            at = parsed.positions.get("name", Position(path, 1, 1))
            message = f"the name {name} is taken by {first}; job names must be unique within a project"
            yield Problem(*at, "name", message)


def _foreign_inputs(jobs: Collection[tuple[str, ParsedJob]], namespaces: Mapping[str, str]) -> Iterator[Problem]:
    """Yield an error for each input from another namespace. namespaces: by the paths of the jobs."""
    homes = {parsed.draft.name: namespaces[path] for path, parsed in jobs if parsed.draft is not None}
    for path, parsed in jobs:
        if parsed.draft is None:
            continue
        for name in parsed.draft.inputs or ():
            if homes.get(name, namespaces[path]) != namespaces[path]:
                message = f"{name} is in the namespace {homes[name]}; return values cannot be passed between namespaces"
                yield Problem(*parsed.positions["inputs"], "inputs", message)


def _consumed_batches(jobs: Collection[tuple[str, ParsedJob]]) -> Iterator[Problem]:
    """Yield a warning for each consumer of a batched job's return value, at the place where an apply rejects it."""
    specs = {parsed.job.name: parsed.job for _path, parsed in jobs if parsed.job is not None}
    paths = {parsed.job.name: path for path, parsed in jobs if parsed.job is not None}
    for _consumer, name, message in consumed_batches(specs):
        yield as_forecast(Problem(paths[name], 1, 1, BATCH_KEY, message))


def _shared_table_warnings(
    folder: Folder, families: Collection[tuple[FolderJob, JobSpec]], resources: Mapping[str, Resources]
) -> Iterator[Problem]:
    """Yield the warnings about SQL that is not limited to one key's rows. resources: by path."""
    written = (resources[job.file.path] for job, _spec in families)
    shared = {name.lower() for one in written for name in (one.destination, *one.destinations)}
    for job, spec in families:
        file = job.file
        with suppress(PluginError, SpecError):  # the trial reports what fails for a real key
            for warning in partition_sql_warnings(bundle_of(folder, job, spec), file.assets, shared):
                yield relocate(warning, file.path, file.parsed.positions, tuple(file.assets))


def _between(project: str, jobs: Collection[tuple[str, ParsedJob]], unreadable: Collection[str]) -> Iterator[Problem]:
    """Yield the problems between the jobs of a project folder: dependencies on unknown jobs, and a circle.

    jobs: with the paths of their files. unreadable: the likely names of jobs whose files are not valid YAML.
    """
    awaited: dict[str, dict[str, Problem]] = {}  # job -> job it depends on -> problem at that key, not reported yet
    families = {parsed.draft.name for _path, parsed in jobs if parsed.draft and parsed.draft.partitions}
    for path, parsed in jobs:
        if parsed.draft is None:
            continue
        found = awaited.setdefault(parsed.draft.name, {})
        for index, dependency in enumerate(parsed.draft.dependencies):
            name = dependency.job.removeprefix(f"{project}/")
            name = member[0] if (member := split_member(name, families)) else name
            key = dependency_key(parsed.draft, index, parsed.positions)
            if name and "/" not in name and name != parsed.draft.name:  # a dependency on itself is already reported
                found.setdefault(name, Problem(*parsed.positions.get(key, Position(path, 1, 1)), key, ""))
    known = {*awaited, *unreadable} - {""}  # a draft's name is empty if it is invalid
    hints = nearest_to_few({name for dependencies in awaited.values() for name in dependencies} - known, known)
    for dependencies in awaited.values():
        for name, hint in ((name, hints[name]) for name in dependencies if name in hints):
            message = f"there is no job {name!r} in this folder{hint}"
            # No error: it may be applied from elsewhere.
            yield replace(dependencies[name], message=message, severity=Severity.WARNING)
    if any(awaited.values()):
        from agent.util.graphs import circle

        cycle = circle(
            lambda key: [(project, name) for name in awaited.get(key[1], ())], [(project, k) for k in awaited]
        )
        if cycle is not None:
            names = [name for _project, name in cycle]
            message = f"the jobs would form a dependency cycle: {' -> '.join(names)}"
            yield replace(awaited[names[0]][names[1]], message=message)


def _triggers(
    project: str, jobs: Collection[tuple[str, ParsedJob]], namespaces: Mapping[str, str], *, is_complete: bool
) -> Iterator[Problem]:
    """Yield the errors between jobs that involve `trigger.success` or `@continuous`. namespaces: by path."""
    drafts = [(path, parsed.draft, parsed.positions) for path, parsed in jobs if parsed.draft is not None]
    links = {job.name: Links.of(project, namespaces[path], job) for path, job, _positions in drafts}
    places = {job.name: (path, positions) for path, job, positions in drafts}
    for name, key, message in conflicts(links, links, is_complete=is_complete):
        path, positions = places[name]
        yield Problem(*positions.get(key, Position(path, 1, 1)), key, message)


def _after_manual_jobs(project: str, jobs: Collection[tuple[str, ParsedJob]]) -> Iterator[Problem]:
    """Yield a warning for each job that waits for a job without a schedule. jobs: with the paths of their files."""
    manual = {parsed.job.name for _path, parsed in jobs if parsed.job is not None and not parsed.job.schedule.text}
    event_jobs = {parsed.job.name for _path, parsed in jobs if parsed.job is not None and is_event_job(parsed.job)}
    for path, parsed in jobs:
        job = parsed.draft
        if job is None:
            continue
        if (name := job.schedule.after.removeprefix(f"{project}/")) in manual:
            cause = why_not_followed(name) if name in event_jobs else without_schedule(name)
            message = f"will not trigger any runs: {cause}"
            yield Problem(*parsed.positions["schedule.after"], "schedule.after", message, Severity.WARNING)
        waits = endless_waits(project, job, event_jobs)
        yield from review(job, (relocate(warning, path, parsed.positions) for warning in waits))


def _has_upstreams(jobs: Iterable[tuple[str, ParsedJob]], resources: Mapping[str, Resources]) -> bool:
    specs = (parsed.job for _path, parsed in jobs if parsed.job is not None)
    return any(task.sources for task in resources.values()) or any(s.dependencies or s.schedule.after for s in specs)


def _in_graph(
    folder: Folder, project: str, jobs: Iterable[tuple[str, ParsedJob]], resources: Mapping[str, Resources]
) -> Iterator[Problem]:
    """Yield warnings about circles of jobs that read each other's tables, and about windows. resources: by path."""
    from agent.lineage.near_misses import near_miss_warnings
    from agent.project.checks.window_waits import between_windows
    from agent.project.resource_rows import resource_row

    named = {parsed.job.name: (path, parsed) for path, parsed in jobs if parsed.job is not None}
    graph = graph_of(
        project,
        {name: parsed.job for name, (_path, parsed) in named.items() if parsed.job is not None},
        {name: resources[path] for name, (path, _parsed) in named.items()},
    )
    for circle in graph.circles:
        yield Problem(named[circle.jobs[0][1]][0], 1, 1, "", circle.text(project), Severity.WARNING)
    yield from between_windows(folder, project, named, graph)
    rows = {name: resource_row(resources[path]) for name, (path, _parsed) in named.items()}
    scheduled = {name: name for name, (_path, parsed) in named.items() if parsed.job and parsed.job.schedule.text}
    for name, text in near_miss_warnings(project, graph, {project: rows}, scheduled, scheduled).items():
        path, parsed = named[name]
        yield relocate(Problem(path, 1, 1, "task", text, Severity.WARNING), path, parsed.positions)


def graph_of(project: str, jobs: Mapping[str, JobSpec], resources: Mapping[str, Resources]) -> JobGraph:
    """Return the dependencies between the jobs of a project, as an agent finds them. All arguments are by name."""
    from agent.project.resource_rows import resource_row
    from agent.runtable.indexes.job_graph import JobGraph
    from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job

    rows: dict[str, Job] = {}
    for name, spec in jobs.items():
        named = [
            dependency.job if "/" in dependency.job else f"{project}/{dependency.job}"
            for dependency in spec.dependencies
            if dependency.job
        ]
        upstreams = tuple(Dependency(DependencyKind.JOB, *upstream.split("/")) for upstream in named)
        rows[name] = Job("", "", "", "", spec.schedule.text, "", 0, upstreams)
    reads = {name: resource_row(found) for name, found in resources.items()}
    return JobGraph({project: rows}, {project: reads})


def resources_of_job(folder: Folder, job: FolderJob, spec: JobSpec) -> Resources:
    """Return what the task of a job reads and writes, nothing if it cannot be rendered."""
    try:
        job = with_models(job)[0]
        return tried_resources(bundle_of(folder, job, spec), TRIAL_AT, Masked(), job.file.assets) or Resources()
    except PluginError:
        return Resources()


def _is_other(folder: Folder, path: Path | None) -> bool:
    """Return whether a path is optimus.yaml, the presets or a plugin. Its problems were found when it was read."""
    if path is None or not path.is_file() or not folder.is_project:
        return False
    preset_path = folder.project.preset_path if folder.project is not None else ""
    return folder.name(path) in {OPTIMUS_FILE, preset_path, *(name for name, _text in folder.plugin_files)}


def check(folder: Folder, job: FolderJob, *, elsewhere: bool = False) -> tuple[ParsedJob, list[Problem], Resources]:
    """Check one job against its folder, and return what it reads and writes.

    Outside a project, its plugins and variables are not checked.

    elsewhere: as for `validate`.
    """
    job, unlisted = with_models(job)
    file = job.file
    parsed = file.parsed
    unreadable = {problem.file for problem in folder.problems}
    # An unreadable file is reported once, and not also as an empty text.
    problems = [problem for problem in parsed.problems if file.text or problem.file not in unreadable]
    problems += encoding_problems(file.assets, file.path)
    spec = parsed.draft
    problems += files_problems(folder, job, parsed)
    resources = Resources()
    if spec is None or folder.project is None:
        return parsed, problems, resources
    problems += input_warnings(folder, job, parsed) + unsent_dotenv_warnings(folder, job, parsed)
    problems += unsent_file_warnings(folder, job, parsed)
    unjudged = [
        key
        for key, plugin in plugins_named(spec).items()
        if plugin in folder.broken_plugins or (elsewhere and plugin not in {**BUILTIN, **folder.plugins})
    ]
    found = check_job(
        spec,
        with_shipped(folder.plugins),
        file.path,
        positions=parsed.positions,
        presets=folder.presets if _presets_are_read(folder) else None,
        assets=tuple(file.assets),
        executors=_executors(spec),
        pools=pools_of(folder.project.config)[0],
    )
    reported = tuple(problems)
    problems += unrelated((problem for problem in found if problem.key not in unjudged), reported)
    if not unjudged and can_be_tried([*reported, *found]):
        tried, resources = _try(folder, job, spec, parsed.positions, launch=not has_errors([*reported, *found]))
        problems += unrelated(without_reported(tried, found), reported)
    sizes = {path: len(data) for path, data in file.assets.items()}
    problems += [Problem(file.path, 1, 1, "assets", text) for text in size_problems(sizes)]
    problems += syntax_problems(folder, job, spec, elsewhere=elsewhere)
    if unlisted:  # in place of the warning that the list is missing
        problems = [*(problem for problem in problems if problem.key != unlisted[0].key), *unlisted]
    return parsed, in_text_order(review(spec, problems), file.path), resources


def with_models(job: FolderJob) -> tuple[FolderJob, list[Problem]]:
    """Return a job with the asset of its dbt models, if it asks for them, and the problems of their listing."""
    folder = job.folder
    file = job.file
    if not job.may_have_models or file.parsed.job is None:
        return job, []
    if folder is None or folder.project is None:  # dbt needs the project's variables
        return job, []
    from agent.project.dbt_listing import list_models

    try:
        assets, problems = list_models(folder, job, bundle_of(folder, job, file.parsed.job))
    except PluginError:  # `check` reports it
        return job, []
    sent = replace(file, assets={**file.assets, **assets}) if assets else file
    return replace(job, file=sent, folder=None), problems


def files_problems(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return the problems of a job's `files` and `requirements`, which are packed for that."""
    file = job.file
    spec = parsed.draft
    of_requirements = unpackable_requirements(folder.packer, file.path, parsed)
    if spec is None or not spec.files:
        return of_requirements
    packed, messages = folder.packer.pack(file.path, spec.files)
    listings = {entry: archive.listing for entry, archive in packed.items()}
    messages += check_files(spec, {**BUILTIN, **folder.plugins}, listings, file.assets)
    messages += passwords_in_used(packed, spec, file.assets, folder.project_file)
    problems = (Problem(file.path, 1, 1, "files", message) for message in messages)
    return [*(relocate(problem, file.path, parsed.positions) for problem in problems), *of_requirements]


def packed_files(folder: Folder, job: FolderJob) -> dict[str, Packed]:
    """Return the archives of a job's `files` and `requirements` by entry. Raises SpecError."""
    parsed = job.file.parsed
    if problems := files_problems(folder, job, parsed):
        raise SpecError(problems)
    return folder.packer.pack(job.file.path, entries_of(job.file))[0]


def plugins_named(spec: JobSpec) -> dict[str, str]:
    """Return the plugins that a job uses, by key: `{"task.name": "sql", "hooks[0].name": "tell"}`."""
    return {plugin_key(path): instance.name for path, instance in written_instances(spec)}


def _usable_plugins(folder: Folder) -> dict[str, Plugin]:
    """Return the project's plugins and the shipped ones. A shipped one never replaces a file that has errors."""
    return {name: plugin for name, plugin in with_shipped(folder.plugins).items() if name not in folder.broken_plugins}


def _presets_are_read(folder: Folder) -> bool:
    """Return whether all presets are known: their file exists without errors, or none is named."""
    if not has_errors(folder.problems):
        return True
    file = folder.name(folder.root / folder.valid_project.preset_path)
    return not any(
        problem.severity is Severity.ERROR and (problem.file == file or problem.key == "project.preset_path")
        for problem in folder.problems
    )


def _try(
    folder: Folder, job: FolderJob, spec: JobSpec, positions: Mapping[str, Position], *, launch: bool
) -> tuple[list[Problem], Resources]:
    """Render every instance as a trial, as an agent does before it accepts a job. launch: try its start as well."""
    file = job.file
    try:
        bundle = bundle_of(folder, job, spec)
    except PluginError as error:
        return [Problem(file.path, 1, 1, "", str(error))], Resources()
    executor = (lambda planned: planned.executor) if launch else None
    secrets = Masked()
    trial = try_bundle(bundle, at=TRIAL_AT, secrets=secrets, assets=file.assets, executor=executor)
    resources = job_resources(bundle, trial.tasks, TRIAL_AT, secrets, file.assets)
    windows = window_warnings(bundle, datetime.now(UTC), file.path) + lookback_problems(bundle, file.path)
    archives = [one.data for one in folder.packer.pack(file.path, spec.files or ())[0].values()]
    windows += compare_problems(bundle, file.path) + code_problems(bundle, file.assets, file.path, archives)
    mistakes = likely_mistakes(bundle, file.assets, archives) if launch and not trial.problems else []
    found = (
        relocate(problem, file.path, positions, tuple(file.assets))
        for problem in (*trial.problems, *trial.warnings, *resources.problems, *windows, *mistakes)
    )
    return list(dict.fromkeys(found)), resources


def _executors(spec: JobSpec) -> Collection[str] | None:
    """Return the executors known here. None: the job names none, which saves the search."""
    if not any(instance.executor for _path, instance in written_instances(spec)):
        return None
    return _installed_executors()


@cache
def _installed_executors() -> Collection[str]:
    from importlib.metadata import entry_points

    from agent.executor_registry import GROUP

    return {point.name for point in entry_points(group=GROUP)}


def find_job(folder: Folder, name: str) -> tuple[FolderJob, JobSpec]:
    """Return the job or member of that name in any namespace. Raises NoSuchJob, or SpecError with its problems."""
    jobs = list(folder.jobs())
    # Parsing a spec takes a millisecond. Most specs contain their name as plain text: those with this name come first.
    jobs.sort(key=lambda job: name not in job.file.text)
    names = []
    nameless: dict[str, list[Problem]] = {}
    for job in jobs:
        parsed = job.file.parsed
        known = (parsed.draft.name if parsed.draft is not None else "") or likely_name(job.file.text)
        if known == name:
            problems = _reading_problems(folder, job.file, parsed)
            if parsed.job is None or has_errors(problems):
                raise SpecError(problems)
            return job, parsed.job
        if parsed.draft and parsed.draft.partitions and (member := split_member(name, [known])):
            if invalid := key_problem(member[1]):
                raise NoSuchJob(invalid, ())
            return job, member_spec(find_job(folder, known)[1], member[1])
        if known:
            names.append(known)
        else:
            nameless[folder.shown(job.file.path)] = _reading_problems(folder, job.file, parsed)
    if folder.drop_kept_imports():
        return find_job(folder, name)
    message = f"there is no job {name!r} in {folder.root}{nearest(name, names)}"
    if unknown := [*nameless, *map(folder.shown, folder.unread)]:
        message += f"; it may be defined in a path that could not be read: {listed(unknown)}"
    reasons = [problem for problems in nameless.values() for problem in problems]
    reasons += [problem for problem in folder.problems if problem.file in folder.unread]
    raise NoSuchJob(message, dict.fromkeys(reasons))


def _reading_problems(folder: Folder, file: JobOnDisk, parsed: ParsedJob) -> list[Problem]:
    """Return the problems of a job's text, and its files that cannot be read. Those are not reported as empty too."""
    own = {file.path, *(path for path, _text in file.parents)}
    assets = PurePosixPath(file.path).with_name(ASSETS)
    unread = [
        problem
        for problem in folder.problems
        if problem.severity is Severity.ERROR
        and (problem.file in own or PurePosixPath(problem.file).is_relative_to(assets))
    ]
    files = {problem.file for problem in unread}
    return [*unread, *(problem for problem in parsed.problems if problem.file not in files)]


def has_job(folder: Folder, name: str) -> bool:
    """Return whether the folder has a job of that name, valid or not."""
    try:
        return not find_job(folder, name)[1].partition  # any key gives a member
    except NoSuchJob:
        return False
    except SpecError:
        return True


def names_of_config(job: FolderJob) -> ConfigNames:
    """Return the names by which a run can override the task's config. Only an agent knows plugins from files."""
    file = job.file
    spec = file.parsed.job
    tasks = tasks_of(spec).values() if spec is not None else ()
    if spec is None or any(task.name not in BUILTIN for task in tasks):
        return ConfigNames(frozenset(key for task in tasks for key in task.config), None)
    script = script_asset(file.assets)
    text = "" if script is None else file.assets[script].decode(errors="replace")
    return config_names(spec, BUILTIN, text)


def bundle_of(folder: Folder, job: FolderJob, spec: JobSpec, values: Mapping[str, Value] | None = None) -> Bundle:
    """Return the bundle that an agent would accept a run with. values: parameters, None = defaults. Raises
    PluginError.
    """
    project = folder.project
    assert project is not None
    scope = next((namespace for namespace in project.namespaces if namespace.name == job.namespace), None)
    window = spec.task.window
    preset = bundles.find_preset(folder.presets, window.preset) if window is not None else None
    config = {**project.config, **(scope.config if scope is not None else {})}
    return Bundle(
        job=bundles.with_window_rules(spec),
        project=project.name,
        namespace=job.namespace,
        plugins=bundles.used_plugins(spec, _usable_plugins(folder)),
        variables=bundles.variables_of(
            project.config,
            scope.config if scope is not None else {},
            project.variables,
            scope.variables if scope is not None else {},
        ),
        preset=preset.window if preset is not None else None,
        assets={path: sha256(data).hexdigest() for path, data in job.file.assets.items()},
        executable=tuple(sorted(job.file.executable)),
        executor=config.get(EXECUTOR_KEY, ""),
        params=params.defaults(spec.params) if values is None else dict(values),
    )


def compile_job(bundle: Bundle, job: FolderJob, at: datetime, instance: str | None = None) -> Compiled:
    """Render an instance (default: the task) for a scheduled time, with every secret as `***`.

    Raises SpecError, with each problem at its place in the job's file or in an asset.
    """
    with placed_problems(job):
        return compile_instance(
            bundle,
            instance or next(iter(tasks_of(bundle.job))),
            scheduled_at=at,
            started_at=at,
            secrets=Masked(),
            assets=job.file.assets,
        )


@contextmanager
def placed_problems(job: FolderJob) -> Iterator[None]:
    """Raise a SpecError of rendering again, with each problem at its place in the job's file or in an asset."""
    try:
        yield
    except SpecError as error:
        file = job.file
        positions = file.parsed.positions
        found = [relocate(problem, file.path, positions, tuple(file.assets)) for problem in error.problems]
        raise SpecError(found) from error

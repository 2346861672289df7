"""What a run gets of a job in a project folder, without an agent: its bundle, its files and its rendered texts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final

from agent.jobspec import bundle as bundles
from agent.jobspec import window_lengths
from agent.jobspec.bundle import EXECUTOR_KEY, Bundle
from agent.jobspec.checks.job_checks import (
    relocate,
)
from agent.jobspec.checks.job_findings import JobSource, misfit_files
from agent.jobspec.errors import (
    PluginError,
    Problem,
    SpecError,
)
from agent.jobspec.files import params
from agent.jobspec.files.job import JobSpec
from agent.jobspec.files.params import Value
from agent.jobspec.files.plugin import BUILTIN, Plugin, script_asset
from agent.jobspec.instances import tasks_of
from agent.jobspec.render.compile import Compiled, compile_instance
from agent.jobspec.render.config_names import ConfigNames, config_names
from agent.jobspec.render.resources import Resources, tried_resources
from agent.jobspec.requirements import without_requirements
from agent.jobspec.template_lookups import Masked
from agent.plugins import with_shipped
from agent.project.command_packages import unpackable_requirements
from agent.project.folder import Folder, FolderJob, entries_of
from agent.project.sent_files import Packed
from agent.project.used_files import passwords_in_used

TRIAL_AT: Final = datetime(2026, 1, 1, tzinfo=UTC)  # any time will do: the trial checks whether the texts compile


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
        job=window_lengths.with_window_rules(spec),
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


def _usable_plugins(folder: Folder) -> dict[str, Plugin]:
    """Return the project's plugins and the shipped ones. A shipped one never replaces a file that has errors."""
    return {name: plugin for name, plugin in with_shipped(folder.plugins).items() if name not in folder.broken_plugins}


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
    except PluginError:  # the job's checks report it
        return job, []
    sent = replace(file, assets={**file.assets, **assets}) if assets else file
    return replace(job, file=sent, folder=None), problems


def source_of(folder: Folder, job: FolderJob) -> JobSource:
    """Return a job with the archives of its `files`, as the checks take it."""
    file = job.file
    packed, errors = folder.packer.pack(file.path, entries_of(file))
    listings = None if errors else {entry: archive.listing for entry, archive in packed.items()}
    archives = [archive.data for archive in without_requirements(packed).values()]
    return JobSource(file.path, file.parsed, file.assets, listings, archives)


def packing_problems(folder: Folder, job: FolderJob) -> list[Problem]:
    """Return an error for each entry of `files` or `requirements` that cannot be packed, or would upload a password."""
    file = job.file
    spec = file.parsed.draft
    of_requirements = unpackable_requirements(folder.packer, file.path, file.parsed)
    if spec is None or not spec.files:
        return of_requirements
    packed, messages = folder.packer.pack(file.path, spec.files)
    messages += passwords_in_used(packed, spec, file.assets, folder.project_file)
    problems = (Problem(file.path, 1, 1, "files", message) for message in messages)
    return [*(relocate(problem, file.path, file.parsed.positions) for problem in problems), *of_requirements]


def packed_files(folder: Folder, job: FolderJob) -> dict[str, Packed]:
    """Return the archives of a job's `files` and `requirements` by entry. Raises SpecError."""
    if problems := packing_problems(folder, job) + misfit_files(source_of(folder, job), folder.plugins):
        raise SpecError(problems)
    return folder.packer.pack(job.file.path, entries_of(job.file))[0]


def resources_of_job(folder: Folder, job: FolderJob, spec: JobSpec) -> Resources:
    """Return what the task of a job reads and writes, nothing if it cannot be rendered."""
    try:
        job = with_models(job)[0]
        return tried_resources(bundle_of(folder, job, spec), TRIAL_AT, Masked(), job.file.assets) or Resources()
    except PluginError:
        return Resources()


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

"""A job of the project folder as one run would have it, for the commands that need no agent."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from agent.cli.commands.days import local_time
from agent.cli.commands.submission import assets_of, config_of, interval_of, local_params
from agent.cli.commands.uploads import files_of
from agent.cli.common import RUN_FAILED, USAGE, count, exit_on, fail, in_environment, listed, open_folder, show_problems
from agent.cli.option_types import Day, Time

if TYPE_CHECKING:
    from agent.jobspec.bundle import Bundle
    from agent.jobspec.files.job import JobSpec
    from agent.project.folder import Folder, FolderJob


def local_run(
    name: str,
    since: Time | None,
    until: Time | None,
    asset: tuple[str, ...],
    config: tuple[str, ...],
    param: tuple[str, ...],
    upload: tuple[str, ...] = (),
    *,
    at: Time | None = None,
    day: Day | None = None,
    keeps_imports: bool = False,
) -> tuple[Folder, FolderJob, Bundle]:
    """Return a job of the current folder, and the bundle that `job run` would make of it with these options."""
    from agent.jobspec import file_params
    from agent.jobspec.cron_entries import given_at
    from agent.jobspec.files import params
    from agent.jobspec.intervals import on_clock_of_window, zone_of
    from agent.jobspec.jobspec import ParamType
    from agent.project import job_bundles

    folder, job, spec = find(name, keeps_imports=keeps_imports, allows_watcher=True)
    if spec.partitions and not spec.partition:
        fail(f"{name} is partitioned; choose a key with --partition KEY", USAGE)
    job, spec = _changed(job, spec, config, assets_of(asset))
    spec = _with_ticks(folder, spec)

    def with_defaults() -> Bundle:
        return checked(folder, lambda: job_bundles.bundle_of(folder, job, spec))

    interval = interval_of(since, until, lambda: [zone_of(with_defaults()).key])
    given = local_params(param, spec, with_defaults)
    files = local_files(spec, upload, given)
    for parameter in given.keys() & {key for key, one in spec.params.items() if one.type is ParamType.FILE}:
        fail(f"params.{parameter}: expected a file; use --upload {parameter}=FILE", USAGE)
    given |= {parameter: file_params.local_value(path.name, path.stat().st_size) for parameter, path in files.items()}
    if spec.schedule.entries and (at or day):
        given = given_at(spec, local_time(with_defaults(), at, day)) | given
    values, invalid = params.values(spec.params, given)
    if invalid:
        fail("; ".join(f"params.{parameter}: {message}" for parameter, message in invalid.items()), USAGE)
    bundle = checked(folder, lambda: job_bundles.bundle_of(folder, job, spec, values))
    if interval is not None:
        bundle = replace(bundle, interval=on_clock_of_window(bundle, interval))
    return folder, job, bundle


def local_files(spec: JobSpec, upload: tuple[str, ...], given: Collection[str] = ()) -> dict[str, Path]:
    """Return the files that --upload names for a job of the folder. given: the params that --param sets."""
    return files_of(upload, {name: param.type for name, param in spec.params.items()}, given)


def instance_of(folder: Folder, bundle: Bundle, name: str | None) -> str:
    """Return the instance that --instance names, by default the task. Exits with code 2 if the job has no such one."""
    from agent.jobspec.bundle import plan
    from agent.jobspec.instances import tasks_of
    from agent.jobspec.yaml_document import nearest

    if name is None and len(tasks := list(tasks_of(bundle.job))) > 1:
        fail(f"job {bundle.job.name} has steps; choose one with --instance: {listed(tasks)}", USAGE)
    if name is None:
        return tasks[0]
    names = [planned.name for planned in checked(folder, lambda: plan(bundle))]
    if name not in names:
        fail(f"job {bundle.job.name} has no instance {name!r}{nearest(name, names)}", USAGE)
    return name


def _changed(
    job: FolderJob, spec: JobSpec, config: tuple[str, ...], assets: dict[str, bytes]
) -> tuple[FolderJob, JobSpec]:
    """Return a job with other values of the task's config and other assets, as `job run` changes them for one run."""
    from agent.jobspec.bundle import check_asset_names
    from agent.jobspec.instances import with_config
    from agent.project.job_bundles import names_of_config

    with exit_on(ValueError):
        check_asset_names(job.file.assets, assets)
    changes = config_of(config, "--config", names_of_config(job)) if config else {}
    return replace(job, file=replace(job.file, assets={**job.file.assets, **assets})), with_config(spec, changes)


def find(name: str, *, keeps_imports: bool = False, allows_watcher: bool = False) -> tuple[Folder, FolderJob, JobSpec]:
    """Return a job of the current project folder. Errors elsewhere in the folder do not matter."""
    from agent.jobspec.python_calls import is_publisher
    from agent.jobspec.watchers import SUFFIX, watcher_spec
    from agent.project.folder import load_folder
    from agent.project.job_search import NoSuchJob, find_job

    folder = in_environment(load_folder(Path()))
    if folder.project is None:
        folder = open_folder()  # exits with the reason
    folder.imports_at_once = True
    if keeps_imports:
        folder.keep_imports([name])
    try:
        job, spec = checked(folder, lambda: find_job(folder, name))
    except NoSuchJob as error:
        if allows_watcher and name.endswith(SUFFIX):
            folder, job, spec = find(name.removesuffix(SUFFIX), keeps_imports=keeps_imports)
            if is_publisher(spec):
                fail(
                    "an asset watcher cannot be previewed, because its trigger consumes the events that it reads", USAGE
                )
            if watcher := watcher_spec(spec):
                return folder, job, watcher
        show_problems(error.problems, folder)
        fail(str(error), USAGE)
    return folder, job, spec


def _with_ticks(folder: Folder, spec: JobSpec) -> JobSpec:
    """Return a job with the timetable of the job in the folder that it runs after, as its runs have it."""
    if not spec.schedule.after:
        return spec
    from agent.testing.job_index import JobIndex

    return checked(folder, lambda: JobIndex(folder).with_ticks(spec))


def checked[T](folder: Folder, work: Callable[[], T]) -> T:
    """Run `work`, which uses a spec. If the spec has errors, print them and exit with code 1."""
    from agent.jobspec.errors import Severity, SpecError
    from agent.project.checks.offline_checks import folder_problems

    try:
        return work()
    except SpecError as error:
        show_problems(error.problems, folder)
        errors = sum(problem.severity is Severity.ERROR for problem in error.problems)
        fail(f"the job has {count(errors, 'error')}", RUN_FAILED)
    except ValueError as error:
        # A missing plugin may be one whose file could not be read.
        show_problems(folder_problems(folder), folder)
        fail(str(error), RUN_FAILED)

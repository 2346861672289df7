"""The checks of job files that a user sends, before they are applied or run once."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle, Planned, plan
from agent.jobspec.checks.job_findings import DryRun, JobSource, Surroundings, findings_of
from agent.jobspec.errors import Problem, Severity, has_errors
from agent.jobspec.file_archive import Listing
from agent.jobspec.files.job import JOB_NAME, ParsedJob, names_in, parse_job
from agent.jobspec.job_blob import JobBlob, param_order
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.limits import size_problems
from agent.jobspec.python_calls import has_sources
from agent.jobspec.render import notifications
from agent.jobspec.render.notifications import NotificationTarget
from agent.jobspec.render.resources import Resources
from agent.jobspec.requirements import without_requirements
from agent.jobspec.watchers import watcher_spec
from agent.leader.notify.notifier import SECRET_CHECKS
from agent.migrations.old_schedules import with_released_overlap
from agent.project.checks.between.names import duplicate_names
from agent.project.resource_rows import resource_row
from agent.rendering.renderer import SecretUnread
from agent.runtable import levels
from agent.runtable.rows.catalog_rows import (
    JobResources,
    Project,
    Role,
)
from agent.runtable.table import Table
from agent.security.keyring import SecretError
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.reach import Reach
from agent.service.context import Context, JobFile
from agent.service.jobs import pod_templates
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.changes import Changes
from agent.service.jobs.file_checks import unmatched_archives
from agent.service.jobs.job_policy import claim_warnings, policy_problems
from agent.service.jobs.job_validation import (
    Scope,
    invalid,
    kept_positions,
    known_executors,
    known_queues,
    scope_of,
)
from agent.service.jobs.linked_jobs import LinkedJobs
from agent.service.jobs.shared_tables import family_resources, shared_table_errors
from agent.service.jobs.sources import Source, load_sources, source_of
from agent.service.jobs.unchanged_jobs import surroundings_of, verdict_of, within_budget
from agent.store.blobs import name_of
from agent.store.errors import BlobError
from agent.util.timestamps import moment
from agent.worker.start.attempt_folder import safe_path

JOBS_AT_A_TIME: Final = 16  # checked in a thread before other requests get their turn

JobParser = Callable[[JobFile], ParsedJob]


class CheckedFile(NamedTuple):
    """A job file after the checks."""

    parsed: ParsedJob
    problems: list[Problem]
    resources: JobResources


@dataclass(frozen=True, slots=True)
class CheckedJobs:
    """Jobs that have passed their own checks, and whose assets are stored. The mappings are by name.

    Attributes:
        resources: what they read and write. A job without any has no entry.
        verdicts: the `Job.verdict` of each.
        ignored: the `JobFile.ignored` of all.
    """

    blobs: dict[str, JobBlob] = field(default_factory=dict)
    namespaces: dict[str, str] = field(default_factory=dict)
    warnings: list[Problem] = field(default_factory=list)
    resources: dict[str, JobResources] = field(default_factory=dict)
    verdicts: dict[str, bytes] = field(default_factory=dict)
    sources: dict[str, Source] = field(default_factory=dict)
    ignored: set[str] = field(default_factory=set)


class JobChecker:
    """The checks of job files against the `settings` and `plugins` that a catalog has for their project."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog

    async def check(self, project: str, file: JobFile, caller: Caller = ANONYMOUS) -> CheckedJobs:
        """Check a job for a single run, without a trial rendering, and store its assets. Raises Refusal."""
        checked = CheckedJobs()
        listings = await self._receive(project, [file], caller)
        await self._check_some(project, None, [file], listings, caller, checked)
        if has_errors(checked.warnings):
            raise invalid(checked.warnings)
        return checked

    async def check_changes(self, project: str, changes: Changes, caller: Caller) -> CheckedJobs:
        """Check all jobs of an apply, each alone and then together, and store their assets. Raises Refusal."""
        checked = CheckedJobs()
        listings = await self._receive(project, [file for some in changes.files.values() for file in some], caller)
        for namespace, files in changes.files.items():
            await self._check_some(project, namespace, files, listings, caller, checked)
        for namespace, digests in changes.stored.items():
            async for files in load_sources(self._context, digests):
                await asyncio.to_thread(check_assets, files)
                named = {digest for file in files for digest in file.files.values()}
                listings = {digest: await self._catalog.archives.listing(digest) for digest in named}
                await self._check_some(project, namespace, files, listings, caller, checked)
        checked.warnings[:] = dict.fromkeys(checked.warnings)  # several jobs may report the same one in a this.yaml
        if has_errors(checked.warnings):
            raise invalid(checked.warnings)
        if errors := await LinkedJobs(self._catalog, project).pool_errors({*checked.blobs, *changes.deleted}):
            raise invalid(errors)
        if checked.blobs:
            readable = Reach.of(caller.rights, Role.USER)
            linked = LinkedJobs(self._catalog, project)
            errors = await linked.errors([*checked.blobs.values()], checked.namespaces, changes.deleted, readable)
            if errors := errors or await self._shared_tables(project, checked, caller):
                raise invalid(errors)
        checked.verdicts.update(zip(checked.verdicts, within_budget([*checked.verdicts.values()]), strict=True))
        return checked

    async def _receive(self, project: str, files: Sequence[JobFile], caller: Caller) -> dict[str, Listing]:
        await asyncio.to_thread(check_assets, files)
        return await self._catalog.archives.receive(project, files, caller, store=True)

    async def _check_some(
        self,
        project: str,
        namespace: str | None,
        files: Sequence[JobFile],
        listings: Mapping[str, Listing],
        caller: Caller,
        into: CheckedJobs,
    ) -> None:
        """Check jobs in a thread, a few at a time, because many can take seconds. `into.warnings` also gets errors.

        namespace: for a trial rendering with its variables and secrets, None = no trial.
        """
        parse = parser_of(self._catalog.table, project, files, caller)
        check = self.file_check(project, namespace, files, listings, parse)
        surroundings = "" if namespace is None else surroundings_of(self._context, self._catalog, project, namespace)
        checked: list[CheckedFile] = []
        for first in range(0, len(files), JOBS_AT_A_TIME):
            checked += await self._context.renderer.in_thread(
                project, lambda batch: list(map(check, batch)), files[first : first + JOBS_AT_A_TIME]
            )
        await asyncio.to_thread(self._accept, namespace or "", files, checked, surroundings, into)

    async def _shared_tables(self, project: str, jobs: CheckedJobs, caller: Caller) -> list[Problem]:
        """Check the families among some jobs against the tables that all families would write after the apply."""
        blobs = [(jobs.namespaces[name], blob) for name, blob in jobs.blobs.items() if blob.job.partitions]
        if not blobs:
            return []
        resources = family_resources(self._catalog.table, project, Reach.of(caller.rights))
        for name, blob in jobs.blobs.items():
            resources[name] = (jobs.resources.get(name) if blob.job.partitions else None) or JobResources()
        return await shared_table_errors(self._context, self._catalog, project, blobs, resources)

    def _accept(
        self,
        namespace: str,
        files: Sequence[JobFile],
        checked: Sequence[CheckedFile],
        surroundings: str,
        into: CheckedJobs,
    ) -> None:
        """Store the assets of checked jobs, unless there are errors. It blocks. surroundings: "" = no verdicts."""
        into.warnings.extend(problem for result in checked for problem in result.problems)
        named = [(file.path, result.parsed) for file, result in zip(files, checked, strict=True)]
        into.warnings.extend(duplicate_names(named, {name: blob.path for name, blob in into.blobs.items()}))
        if has_errors(into.warnings):
            return
        digests = iter(self._context.blobs.put_all(data for file in files for data in file.assets.values()))
        for file, result in zip(files, checked, strict=True):
            blob = _blob(file, result.parsed, {path: next(digests) for path in file.assets})
            name = blob.job.name
            into.blobs[name] = blob
            into.namespaces[name] = namespace
            into.ignored.update(file.ignored)
            into.sources[name] = source_of(file, blob.assets)
            into.verdicts[name] = verdict_of(file, blob.job, surroundings, result.problems) if surroundings else b""
            if result.resources != JobResources():
                into.resources[name] = result.resources

    def file_check(
        self,
        project: str,
        trial_namespace: str | None,
        files: Sequence[JobFile],
        listings: Mapping[str, Listing],
        parse: JobParser,
    ) -> Callable[[JobFile], CheckedFile]:
        """Return a function that parses and checks a job against the current run table. That function blocks.

        files: all those of the request, because any of them can bring an archive.
        """
        table = self._context.replica.table
        row = self._catalog.settings(project)
        surroundings = Surroundings(
            plugins=self._catalog.plugins(project),
            presets=tuple(row.presets),
            executors=known_executors(table),
            pools=row.slots,
            queues=known_queues(table),
            dry_run=None if trial_namespace is None else self._dry_run(project, trial_namespace, row),
        )
        sent = {digest: data for file in files for digest, data in file.archives.items()}

        def judge(file: JobFile) -> CheckedFile:
            parsed = parse(file)
            unmatched = unmatched_archives(file, parsed)
            is_matched = parsed.job is not None and not unmatched
            by_entry = {entry: listings[digest] for entry, digest in file.files.items()} if is_matched else None
            archives = list(_archives(file, sent, self._context.blobs.get)) if surroundings.dry_run else []
            found = findings_of(JobSource(file.path, parsed, file.assets, by_entry, archives), surroundings)
            return CheckedFile(parsed, found.problems + unmatched, resource_row(found.resources))

        return judge

    def _dry_run(self, project: str, namespace: str, settings: Project) -> DryRun:
        scope = scope_of(self._context, project, namespace, self._catalog.plugins(project), settings)
        renderer = self._context.renderer
        secrets = renderer.opened(renderer.secrets(self._context.replica.table, project, namespace))
        return DryRun(
            bundle_of=lambda job, assets: scope.bundle(JobBlob(job, dict.fromkeys(assets, ""))),
            now=moment(self._context.now_ms()),
            secrets=scope.secrets,
            executor_of=scope.executor_of,
            check_channel=partial(_check_secret, secrets, is_quiet=self._catalog.is_quiet(project)),
            check_cluster=partial(_cluster_problems, scope),
        )


def check_assets(files: Sequence[JobFile]) -> None:
    """Raise Refusal("invalid_path", "too_large") for assets with invalid paths or beyond their limits."""
    for file in files:
        for path in file.assets:
            try:
                safe_path(path)
            except ValueError as error:
                raise Refusal("invalid_path", f"{file.path}: {error}", 422) from error
        for text in size_problems({path: len(data) for path, data in file.assets.items()}):
            raise Refusal("too_large", f"{file.path}: {text}", 413)


def _archives(file: JobFile, sent: Mapping[str, bytes], load: Callable[[str], bytes]) -> Iterator[bytes]:
    """Yield the archives of a job's `files`, which the request has brought or this agent has stored. It blocks."""
    for digest in without_requirements(file.files).values():
        with suppress(BlobError):  # lost since it was received; storing the job reports that
            yield sent.get(digest) or load(digest)


def _cluster_problems(
    scope: Scope, bundle: Bundle, planned: Sequence[Planned], resources: Resources
) -> Iterator[Problem]:
    """Yield what the cluster's agents and its access file have against a job."""
    if no_volume := scope.missing_volume(bundle.job, planned):
        yield Problem("", 1, 1, "", no_volume)
    if no_template := scope.missing_template(bundle.job, planned):
        yield Problem("", 1, 1, pod_templates.KEY, no_template, Severity.WARNING)
    yield from policy_problems(scope, bundle.job, planned)
    yield from claim_warnings(scope, resource_row(resources))
    yield from _watcher_problems(scope, bundle.job)


def _watcher_problems(scope: Scope, job: JobSpec) -> list[Problem]:
    """Return the policy's objections to a job's watcher, whose `python` task can get another executor than the job."""
    watcher = watcher_spec(job) if scope.policy is not None else None
    if watcher is None or has_sources(job):
        return []
    found = policy_problems(scope, watcher, plan(scope.bundle(JobBlob(watcher))))
    return [replace(problem, key="trigger", message=f"for its watcher, {problem.message}") for problem in found]


def unstored_blobs(files: Sequence[JobFile], parsed: Sequence[ParsedJob]) -> list[JobBlob]:
    """Return the jobs as an apply would store them. Raises Refusal("spec_invalid") with the errors of all files."""
    problems = [problem for job in parsed for problem in job.problems]
    if has_errors(problems):
        raise invalid(problems)
    return [
        _blob(file, job, {path: name_of(data) for path, data in file.assets.items()})
        for file, job in zip(files, parsed, strict=True)
    ]


def _blob(file: JobFile, parsed: ParsedJob, assets: dict[str, str]) -> JobBlob:
    assert parsed.job is not None
    return JobBlob(
        parsed.job,
        assets,
        file.path,
        kept_positions(parsed.positions),
        tuple(sorted(file.assets.keys() & set(file.executable))),
        project_retry="behavior.retry" not in parsed.positions,
        files=dict(file.files) or msgspec.UNSET,
        by_pattern=dict(parsed.by_pattern) or msgspec.UNSET,
        param_order=param_order(parsed.job),
    )


def parser_of(table: Table, project: str, files: Sequence[JobFile], caller: Caller) -> JobParser:
    """Return a function that parses one of these files. It blocks, and can run in a thread.

    The command line sends the matches in its folder, because one apply can take several requests and delete jobs.
    Without them, patterns match the applied jobs that the caller may read, and the jobs of the request.
    """
    is_mixed = table.rows.level < levels.SAFE_DEFAULTS
    applied = list(Reach.of(caller.rights).definitions_of(table, project))

    @cache
    def known() -> set[str]:
        return names_in(file.text for file in files).union(applied)

    def parse(file: JobFile) -> ParsedJob:
        sent = set(filter(JOB_NAME.fullmatch, file.matches))
        parsed = parse_job(file.text, file.path, file.parents, lambda: sent or known())
        return with_released_overlap(parsed) if is_mixed else parsed

    return parse


def _check_secret(secrets: Mapping[str, str], target: NotificationTarget, *, is_quiet: bool) -> None:
    """Raise NotificationError if the current secret of a channel cannot work. Send nothing, and quote no value."""
    if is_quiet:
        return
    try:
        name, value = notifications.secret_of(target, secrets)
    except SecretUnread:  # an apply does not wait for the files and commands of external secrets
        return
    except SecretError as error:
        raise notifications.NotificationError(f"{target.shown} cannot be notified: {error}") from None
    if target.scheme in SECRET_CHECKS:
        try:
            SECRET_CHECKS[target.scheme](value)
        except ValueError as error:
            raise notifications.unusable(target, name, str(error)) from None

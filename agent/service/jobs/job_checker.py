"""The checks of job files that a user sends, before they are applied or run once."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import cache, partial
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.bundle import plan
from agent.jobspec.checks.code_checks import code_problems
from agent.jobspec.checks.compare_checks import compare_problems
from agent.jobspec.checks.dry_run import can_be_tried, trial_time, unrelated, without_reported
from agent.jobspec.checks.job_checks import check_job, encoding_problems, relocate
from agent.jobspec.checks.lookback_checks import lookback_problems
from agent.jobspec.checks.mistakes.all_checks import likely_mistakes
from agent.jobspec.checks.review import review
from agent.jobspec.checks.window_checks import window_warnings
from agent.jobspec.errors import Position, Problem, Severity, has_errors, in_text_order
from agent.jobspec.file_archive import Listing
from agent.jobspec.files.job import JOB_NAME, ParsedJob, names_in, parse_job
from agent.jobspec.job_blob import JobBlob, param_order
from agent.jobspec.limits import size_problems
from agent.jobspec.python_calls import has_sources
from agent.jobspec.render import notifications
from agent.jobspec.render.notifications import NotificationTarget, unresolved
from agent.jobspec.render.resources import job_resources
from agent.jobspec.requirements import without_requirements
from agent.jobspec.watchers import watcher_spec
from agent.leader.notify.notifier import SECRET_CHECKS
from agent.project.resource_rows import resource_row
from agent.rendering.renderer import SecretUnread
from agent.runtable.rows.catalog_rows import (
    JobResources,
    Project,
)
from agent.runtable.table import Table
from agent.security.keyring import SecretError
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.reach import Reach
from agent.service.context import Context, JobFile
from agent.service.jobs import pod_templates
from agent.service.jobs.batched_values import batched_value_problems
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.file_checks import sent_files_problems
from agent.service.jobs.job_policy import claim_warnings, policy_problems
from agent.service.jobs.job_validation import (
    Scope,
    invalid,
    kept_positions,
    known_executors,
    known_queues,
    scope_of,
)
from agent.service.jobs.late_rows import follower_window_problems
from agent.service.jobs.trigger_links import trigger_problems
from agent.service.jobs.unchanged_jobs import surroundings_of, verdict_of, within_budget
from agent.store.blobs import name_of
from agent.store.errors import BlobError
from agent.util.timestamps import moment
from agent.worker.start.attempt_folder import safe_path

JOBS_AT_A_TIME: Final = 16  # checked in a thread before other requests get their turn

JobParser = Callable[[JobFile], ParsedJob]

SecretCheck = Callable[[NotificationTarget], None]


class CheckedFile(NamedTuple):
    """A job file after the checks."""

    parsed: ParsedJob
    problems: list[Problem]
    resources: JobResources


class CheckedJobs(NamedTuple):
    """Jobs that have passed their checks, and whose assets are stored.

    Attributes:
        resources: what they read and write, by name.
        verdicts: the `Job.verdict` of each, in the order of `blobs`.
    """

    blobs: list[JobBlob]
    warnings: tuple[Problem, ...]
    resources: dict[str, JobResources]
    verdicts: list[bytes]


class JobChecker:
    """The checks of job files against the present state of their project."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog

    async def check(
        self, project: str, files: Sequence[JobFile], trial_namespace: str | None = None, caller: Caller = ANONYMOUS
    ) -> CheckedJobs:
        """Check jobs against the project's plugins, presets and executors, and store their assets. Raises Refusal.

        Many jobs can take seconds, so the checks run in a thread, a few jobs at a time.

        trial_namespace: the namespace for a trial rendering with its variables and secrets, None = no trial.
        """
        await asyncio.to_thread(check_assets, files)
        listings = await self._catalog.archives.receive(project, files, caller, store=True)
        parse = parser_of(self._catalog.table, project, files, caller)
        check = self.file_check(project, trial_namespace, files, listings, parse)
        surroundings = ""
        if trial_namespace is not None:
            surroundings = surroundings_of(self._context, project, trial_namespace)  # of the same moment
        checked: list[CheckedFile] = []
        for first in range(0, len(files), JOBS_AT_A_TIME):
            checked += await self._context.renderer.in_thread(
                project, lambda batch: list(map(check, batch)), files[first : first + JOBS_AT_A_TIME]
            )
        accepted = await asyncio.to_thread(self._accept, files, checked, surroundings)
        of_followers = await follower_window_problems(
            self._catalog.table, project, accepted.blobs, self._catalog.with_ticks
        )
        if trial_namespace is not None:
            of_followers += await batched_value_problems(self._catalog, project, accepted.blobs)
            namespaces = {blob.job.name: trial_namespace for blob in accepted.blobs}
            of_followers += trigger_problems(self._catalog.table, project, accepted.blobs, namespaces)
        if has_errors(of_followers):
            raise invalid(of_followers)
        return accepted._replace(warnings=(*accepted.warnings, *of_followers))

    def _accept(self, files: Sequence[JobFile], checked: Sequence[CheckedFile], surroundings: str) -> CheckedJobs:
        """Store the assets of checked jobs, or raise Refusal. It blocks. surroundings: "" = they get no verdicts."""
        problems = [problem for result in checked for problem in result.problems]
        problems += _duplicate_names(files, [result.parsed for result in checked])
        if has_errors(problems):
            raise invalid(list(dict.fromkeys(problems)))  # several jobs may report the same error in a this.yaml
        digests = iter(self._context.blobs.put_all(data for file in files for data in file.assets.values()))
        accepted = CheckedJobs([], tuple(dict.fromkeys(problems)), {}, [])
        for file, result in zip(files, checked, strict=True):
            blob = _blob(file, result.parsed, {path: next(digests) for path in file.assets})
            accepted.blobs.append(blob)
            verdict = verdict_of(file, blob.job, surroundings, result.problems) if surroundings else b""
            accepted.verdicts.append(verdict)
            if result.resources != JobResources():
                accepted.resources[blob.job.name] = result.resources
        accepted.verdicts[:] = within_budget(accepted.verdicts)
        return accepted

    def file_check(
        self,
        project: str,
        trial_namespace: str | None,
        files: Sequence[JobFile],
        listings: Mapping[str, Listing],
        parse: JobParser,
        settings: Project | None = None,
    ) -> Callable[[JobFile], CheckedFile]:
        """Return a function that parses and checks a job against the current run table. That function blocks.

        files: all those of the request, because any of them can bring an archive.
        settings: those of a plan, instead of the applied ones.
        """
        table = self._context.replica.table
        row = settings or table.rows.projects.get(project, Project())
        presets = tuple(row.presets)
        pools = row.slots
        queues = known_queues(table)
        plugins = self._catalog.plugins(project)
        executors = known_executors(table)
        scope = scope_of(self._context, project, trial_namespace, plugins, row) if trial_namespace is not None else None
        now = moment(self._context.now_ms())
        renderer = self._context.renderer
        check_secret = partial(_check_secret, renderer.opened(renderer.secrets(table, project, trial_namespace or "")))
        sent = {digest: data for file in files for digest, data in file.archives.items()}

        def judge(file: JobFile) -> CheckedFile:
            parsed = parse(file)
            resources = JobResources()
            if parsed.draft is None:
                return CheckedFile(parsed, list(parsed.problems), resources)
            spec_problems = check_job(
                parsed.draft,
                plugins,
                file.path,
                positions=parsed.positions,
                presets=presets,
                assets=tuple(file.assets),
                executors=executors,
                pools=pools,
                queues=queues,
            )
            problems = [*parsed.problems, *unrelated(spec_problems, parsed.problems)]
            if scope is not None and can_be_tried([*parsed.problems, *spec_problems]):
                launch = not has_errors(problems)
                archives = list(_archives(file, sent, self._context.blobs.get))
                trial_problems, resources = _trial(scope, file, parsed, archives, now, check_secret, launch=launch)
                problems += unrelated(without_reported(trial_problems, spec_problems), parsed.problems)
            problems += encoding_problems(file.assets, file.path)
            problems += sent_files_problems(file, parsed, plugins, listings)
            problems = review(parsed.draft, problems, promote=scope is not None)
            return CheckedFile(parsed, in_text_order(problems, file.path), resources)

        return judge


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


def _trial(
    scope: Scope,
    file: JobFile,
    parsed: ParsedJob,
    archives: Sequence[bytes],
    now: datetime,
    check_secret: SecretCheck,
    *,
    launch: bool,
) -> tuple[list[Problem], JobResources]:
    """Return the problems of a trial rendering, and what the task reads and writes.

    A missing secret is only a warning, because it can still be set before the first run.

    launch: whether to check what would be executed, too.
    """
    assert parsed.draft is not None
    blob = JobBlob(parsed.draft, dict.fromkeys(file.assets, ""), file.path, dict(parsed.positions))
    bundle = scope.bundle(blob)
    at = trial_time(parsed.draft, now)
    trial = scope.attempt(bundle, blob, at, file.assets, launch=launch)
    missing = [replace(problem, severity=Severity.WARNING) for problem in trial.missing]
    warnings = [*unresolved(bundle, scope.secrets, file.path, check_secret), *window_warnings(bundle, now, file.path)]
    if missing_template := scope.missing_template(parsed.draft, trial.planned):
        at_key = parsed.positions.get(pod_templates.KEY, Position(file.path, 1, 1))
        missing.append(Problem(*at_key, pod_templates.KEY, missing_template, Severity.WARNING))
    found = job_resources(bundle, trial.tasks, at, scope.secrets, file.assets)
    warnings += (*found.problems, *lookback_problems(bundle, file.path), *compare_problems(bundle, file.path))
    warnings += code_problems(bundle, file.assets, file.path, archives)
    warnings += likely_mistakes(bundle, file.assets, archives) if launch and not trial.problems else ()
    resources = resource_row(found)
    warnings += (*policy_problems(scope, parsed.draft, trial.planned), *claim_warnings(scope, resources))
    warnings += _watcher_problems(scope, blob)
    placed = (relocate(problem, file.path, parsed.positions, file.assets) for problem in warnings)
    return [*trial.problems, *missing, *trial.warnings, *placed], resources


def _watcher_problems(scope: Scope, blob: JobBlob) -> list[Problem]:
    """Return the policy's objections to a job's watcher, whose `python` task can get another executor than the job."""
    watcher = watcher_spec(blob.job) if scope.policy is not None else None
    if watcher is None or has_sources(blob.job):
        return []
    found = policy_problems(scope, watcher, plan(scope.bundle(JobBlob(watcher, path=blob.path))))
    return [replace(problem, key="trigger", message=f"for its watcher, {problem.message}") for problem in found]


def _duplicate_names(files: Sequence[JobFile], parsed: Sequence[ParsedJob]) -> Iterator[Problem]:
    """Yield a problem for each job name that an earlier file already uses."""
    first: dict[str, str] = {}
    for file, parsed_job in zip(files, parsed, strict=True):
        name = parsed_job.draft.name if parsed_job.draft is not None else ""
        if name in first:
            at = parsed_job.positions.get("name", Position(file.path, 1, 1))
            message = f"the job name {name!r} is already used in {first[name]}"
            yield Problem(*at, "name", message)
        if name:
            first.setdefault(name, file.path)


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
    applied = list(Reach.of(caller.rights).definitions_of(table, project))

    @cache
    def known() -> set[str]:
        return names_in(file.text for file in files).union(applied)

    def parse(file: JobFile) -> ParsedJob:
        sent = set(filter(JOB_NAME.fullmatch, file.matches))
        return parse_job(file.text, file.path, file.parents, lambda: sent or known())

    return parse


def _check_secret(secrets: Mapping[str, str], target: NotificationTarget) -> None:
    """Raise NotificationError if the current secret of a channel cannot work. Send nothing, and quote no value."""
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

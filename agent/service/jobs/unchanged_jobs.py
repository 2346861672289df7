"""Jobs that need no new check, because neither they nor their surroundings have changed (docs/design/ticks.md)."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from importlib import metadata
from typing import Final

import msgspec

from agent import __version__
from agent.errors import Refusal
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import JobSpec
from agent.project.job_digests import job_digest, text_digest
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import awaited_jobs
from agent.runtable.rows.catalog_rows import Job, Namespace
from agent.service.context import Context, JobFile
from agent.service.jobs import pod_templates
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import known_executors, known_queues
from agent.store.blobs import BlobStore
from agent.store.errors import BlobError

VERDICT_BYTES_MAX: Final = 8192  # P12: about 20 warnings. A larger verdict only counts its warnings
VERDICTS_BYTES_MAX: Final = 1024 * 1024  # of one request, whose command must fit into a frame


class _Verdict(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of a job's checks, in `Job.verdict`.

    - `digest`, `surroundings`: the hashes of all that they have read.
    - `omitted`: the file of the first warning, and the number of warnings, if they were too large to keep.
    """

    digest: str
    surroundings: str
    lacks_inputs: bool
    warnings: tuple[Problem, ...]
    omitted: tuple[str, int] | None = None

    def all_warnings(self) -> tuple[Problem, ...]:
        """Return the warnings, with one that stands for the omitted ones."""
        if self.omitted is None:
            return self.warnings
        file, count = self.omitted
        text = f"{count} of the warnings about this unchanged job {'is' if count == 1 else 'are'} not repeated"
        hint = "`prime job validate` lists all warnings"
        return (*self.warnings, Problem(file, 1, 1, "", text, Severity.WARNING, hint=hint))


class _Stored(msgspec.Struct, frozen=True, gc=False):
    """The fields of a `JobBlob` that are needed here."""

    assets: dict[str, str] = {}
    project_retry: bool = False
    files: dict[str, str] = {}


class UnchangedJobView(msgspec.Struct, frozen=True, gc=False):
    """An applied job that an apply would not change.

    - `upstreams`: the jobs of its project that its spec names.
    - `lacks_retry`: it has a schedule and no `behavior.retry`.
    - `lacks_inputs`: a shipped plugin or a script may read a file that is not among its assets, so the files in the
      project's folder can cause a warning.
    """

    digest: str
    name: str
    upstreams: list[str]
    lacks_retry: bool
    lacks_inputs: bool


_verdicts: Final = msgspec.msgpack.Decoder(_Verdict)
_stored: Final = msgspec.json.Decoder(_Stored)


def surroundings_of(context: Context, catalog: Catalog, project: str, namespace: str) -> str:
    """Return the hash of everything but a job's own files that its checks and its trial read, as of now."""
    table = context.replica.table
    row = catalog.settings(project)
    secrets = context.renderer.secrets(table, project, namespace)
    parts = (
        (__version__, _sqlglot_version(), table.rows.level, project, namespace),
        (row.config, row.variables, row.presets, row.slots, row.namespaces.get(namespace, Namespace())),
        {name: plugin.yaml for name, plugin in catalog.plugin_rows(project).items()},
        {name: sealed if isinstance(sealed, tuple) else None for name, sealed in secrets.items()},  # None: external
        sorted(context.keyring.ids),  # the values of the secrets of channels are checked
        (known_executors(table), known_queues(table), pod_templates.offered(table), dict(context.fallback)),
        (table.rows.access.policy(project, namespace), table.claims.reserved, catalog.is_quiet(project)),
    )
    return text_digest(msgspec.json.encode(parts, order="deterministic").decode())


@cache
def _sqlglot_version() -> str:
    try:
        return metadata.version("sqlglot")
    except metadata.PackageNotFoundError:  # in the single file, where prime's version determines it
        return ""


def verdict_of(file: JobFile, job: JobSpec, surroundings: str, warnings: Iterable[Problem]) -> bytes:
    """Return the `Job.verdict` of a job that has passed its checks."""
    from agent.project.checks.task_inputs import lacks_inputs  # slow to import, and this function runs in a thread
    from agent.project.checks.unsent_files import names_other_files

    lacks = lacks_inputs(job, file.assets) or names_other_files(job, file.assets)
    verdict = _Verdict(job_digest(file, file.files), surroundings, lacks, tuple(warnings))
    data = msgspec.msgpack.encode(verdict)
    if len(data) > VERDICT_BYTES_MAX:
        data = _without_warnings(data)
    return data if len(data) <= VERDICT_BYTES_MAX else b""


def _without_warnings(data: bytes) -> bytes:
    """Return a shorter verdict. Without any verdict, the job would count as updated at each apply."""
    verdict = _verdicts.decode(data)
    if not verdict.warnings:
        return data
    omitted = (verdict.warnings[0].file, len(verdict.warnings))
    return msgspec.msgpack.encode(msgspec.structs.replace(verdict, warnings=(), omitted=omitted))


def within_budget(verdicts: Sequence[bytes]) -> list[bytes]:
    """Return the verdicts of one request. If they do not all fit, the largest are shortened, or else become b""."""
    kept = list(verdicts)
    excess = sum(map(len, kept)) - VERDICTS_BYTES_MAX
    for position in sorted(range(len(kept)), key=lambda position: -len(kept[position])):
        if excess <= 0 or not kept[position]:
            break
        kept[position] = _without_warnings(kept[position])
        excess -= len(verdicts[position]) - len(kept[position])
    room = VERDICTS_BYTES_MAX
    for position in sorted(range(len(kept)), key=lambda position: len(kept[position])):
        room -= len(kept[position])
        if room < 0:
            kept[position] = b""
    return kept


def _verdict(job: Job | None, surroundings: str) -> _Verdict | None:
    """Return the result of a job's checks if it holds in these surroundings."""
    verdict = None if job is None else _stored_verdict(job)
    return verdict if verdict is not None and verdict.surroundings == surroundings else None


def _stored_verdict(job: Job) -> _Verdict | None:
    try:
        return _verdicts.decode(job.verdict) if job.verdict else None
    except msgspec.DecodeError:  # another release has written it
        return None


def applied_digest(job: Job) -> str | None:
    """Return the hash of the files from which a job was applied, if it is known."""
    verdict = _stored_verdict(job)
    return None if verdict is None else verdict.digest


def stored_warnings(jobs: Iterable[Job]) -> list[Problem]:
    """Return the warnings that these jobs' files got when they were last applied."""
    verdicts = filter(None, map(_stored_verdict, jobs))
    return [warning for verdict in verdicts for warning in verdict.warnings]


async def unchanged_jobs(
    context: Context,
    catalog: Catalog,
    project: str,
    namespace: str,
    digests: Collection[str],
    plugins: Collection[str] = (),
) -> list[UnchangedJobView]:
    """Return the applied jobs of a namespace that have one of these hashes, and whose checks still hold.

    A job whose blobs are missing or damaged on this agent counts as changed, because an apply repairs them (P9).

    plugins: the hashes of the texts of plugins. Unless all of them are applied, no job is returned.
    """
    rows = context.replica.table.rows
    if not {text_digest(plugin.yaml) for plugin in rows.plugins.get(project, {}).values()}.issuperset(plugins):
        return []
    jobs = families.definitions(rows, project)
    surroundings = surroundings_of(context, catalog, project, namespace)

    def search() -> list[UnchangedJobView]:
        wanted = set(digests)
        sound = set[str]()
        found = []
        for name, job in jobs.items():
            verdict = _verdict(job, surroundings) if job.namespace == namespace else None
            if verdict is None or verdict.digest not in wanted:
                continue
            if (stored := _read(context.blobs, job, sound)) is not None:
                upstreams = [upstream for owner, upstream in awaited_jobs(job) if owner == project]
                lacks_retry = bool(job.interval) and stored.project_retry
                found.append(UnchangedJobView(verdict.digest, name, upstreams, lacks_retry, verdict.lacks_inputs))
        return found

    return await asyncio.to_thread(search)


def _read(blobs: BlobStore, job: Job, sound: set[str]) -> _Stored | None:
    """Return a stored job, or None if it lacks a blob or its source. sound: the blobs that were read before."""
    try:
        stored = _stored.decode(blobs.get(job.spec))
        for digest in {*stored.assets.values(), *stored.files.values()} - sound:
            blobs.get(digest)
            sound.add(digest)
    except BlobError:
        return None
    return stored if not job.source or blobs.has(job.source) else None


async def kept_warnings(
    context: Context, catalog: Catalog, project: str, namespace: str, digests: Mapping[str, str]
) -> Sequence[Problem]:
    """Return the warnings of the checks of unchanged jobs. digests: by name. Raises Refusal("jobs_changed")."""
    jobs = families.definitions(context.replica.table.rows, project)
    surroundings = surroundings_of(context, catalog, project, namespace)

    def collect() -> list[Problem]:
        warnings: list[Problem] = []
        for name, digest in digests.items():
            verdict = _verdict(jobs.get(name), surroundings)
            if verdict is None or verdict.digest != digest:
                text = f"unchanged: job {name!r} or its project has since changed; send its files in `specs`"
                raise Refusal("jobs_changed", text, 409)
            warnings += verdict.all_warnings()
        return warnings

    return await asyncio.to_thread(collect)

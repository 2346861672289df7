"""Runs the checks of `project/checks/between/` on an agent, by loading the applied jobs that they need."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial

from agent.file_store.backends import Place
from agent.jobspec.bundle import timing_bundle
from agent.jobspec.checks.trigger_checks import Links
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.tables import dbt_models
from agent.lineage import job_links
from agent.lineage.graph_warnings import seen_resource
from agent.lineage.job_keys import key_meant, path_of, record_of, schedule_of
from agent.lineage.partitions import family_key
from agent.project.checks.between.all_checks import concerns_readers, errors_between, warnings_between
from agent.project.checks.between.job_set import Finding, JobSet, LinkedJob
from agent.project.checks.between.kept_paths import shared_kept_paths
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey, awaited_jobs
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.schedule_rows import Starts
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.entry_failures import hidden_failure_problem
from agent.service.jobs.job_validation import placed
from agent.service.jobs.kept_moves import move_problem, recreation_problem
from agent.service.jobs.kept_takeovers import takeover_findings
from agent.service.schedules.terms import followed_key
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.timestamps import moment
from prime._dbt_contract import LISTING


class LinkedJobs:
    """Some jobs of one project, and the applied jobs around them. It serves a single check."""

    def __init__(self, catalog: Catalog, project: str, reach: Reach = UNLIMITED) -> None:
        self._catalog = catalog
        self._table = catalog.table
        self._project = project
        self._reach = reach
        self._blobs: dict[JobKey, JobBlob] = {}
        self._jobs: dict[JobKey, LinkedJob] = {}

    async def errors(
        self, blobs: Sequence[JobBlob], namespaces: Mapping[str, str], deleted: Collection[str], readable: Reach
    ) -> list[Problem]:
        """Return the reasons why new versions of jobs do not fit the applied ones.

        namespaces: by name. deleted: the jobs that the same apply deletes, whose kept files another job may take over.
        readable: where the caller may list kept files.
        """
        table, project = self._table, self._project
        jobs = await self.before_apply(blobs, namespaces)
        if any(blob.job.keep for blob in blobs):
            await self._load_keepers(deleted)
        jobs = replace(jobs, renamed=await self._load_around_entries(blobs, deleted))
        has_triggers = table.rows.triggered or any(blob.job.trigger or blob.job.schedule.continuous for blob in blobs)
        applied = families.definitions(table.rows, project) if has_triggers else {}
        others = {name: _links(table, project, name, row) for name, row in applied.items()}
        found = await asyncio.to_thread(errors_between, jobs, others, is_complete=not table.is_test(project))
        store = self._catalog.file_store
        for name, namespace in namespaces.items():
            row = self._catalog.defined(project, name)
            moves = row is not None and row.namespace != namespace and (project, name) in jobs.checked
            if row and moves and (problem := await move_problem(store, project, name, row, namespace)):
                found.append(Finding(name, problem))
        for job in (blob.job for blob in blobs if not self._catalog.defined(project, blob.job.name)):
            place = Place(project, namespaces[job.name])
            if job.keep and (problem := await recreation_problem(self._catalog, place, job.keep, deleted, readable)):
                found.append(Finding(job.name, problem))
        found += await takeover_findings(self._catalog, project, [blob.job for blob in blobs], namespaces, deleted)
        hidden = ((blob.job.name, hidden_failure_problem(table, project, blob.job)) for blob in blobs)
        return self._placed([*found, *(Finding(name, problem) for name, problem in hidden if problem)])

    async def pool_errors(self, replaced: Collection[str]) -> list[Problem]:
        """Return the reasons why applied jobs do not fit new pools. replaced: those that the apply sends or deletes."""
        project = self._project
        pools = self._catalog.settings(project).pools
        if project not in self._table.rows.projects or pools == self._table.rows.projects[project].pools:
            return []
        await self._load_keepers(replaced)
        jobs = JobSet(project, list(self._jobs), self._jobs, moment(self._table.rows.time_ms), pools)
        return self._placed(shared_kept_paths(jobs))

    async def _load_keepers(self, left_out: Collection[str]) -> None:
        rows = self._table.rows.jobs.get(self._project, {}).items()
        keepers = [(self._project, name) for name, row in rows if row.keep and name not in left_out]
        await self._load(keepers, lambda _key: ())

    async def _load_around_entries(self, blobs: Sequence[JobBlob], deleted: Collection[str]) -> dict[JobKey, JobKey]:
        """Load the jobs for `entry_dependencies`, and return `JobSet.renamed`."""
        table, project = self._table, self._project
        named = (followed_key(project, one.job) for blob in blobs for one in blob.job.dependencies if one.job)
        rows = ((key, self._catalog.applied(*key)) for key in set(map(self._defining, named)))
        with_entries = [key for key, row in rows if row is not None and row.has_entries]
        new = [(project, blob.job.name) for blob in blobs if blob.job.schedule.entries]
        readers = [reader for key in new for reader in self._downstreams(key)]
        gone = {(project, name) for name in deleted}
        await self._load([key for key in (*with_entries, *readers) if key not in gone], lambda _key: ())
        former = ((key[0], one.name) for key in (*with_entries, *new) for one in record_of(table, key).names)
        return {name: self._defining(name) for name in former}

    async def before_apply(self, blobs: Sequence[JobBlob], namespaces: Mapping[str, str]) -> JobSet:
        """Return new versions of jobs, with those that they follow, exchange values with or may await in vain."""
        project = self._project
        async for blob in in_slices(blobs):
            self._add((project, blob.job.name), blob, namespaces[blob.job.name])
        checked = dict.fromkeys(self._jobs)
        related = {(project, name) for blob in blobs for name in blob.job.inputs or ()}
        related |= {key for blob in blobs if blob.job.schedule.text for key in self._unscheduled_upstreams(blob)}
        if batched := {(project, blob.job.name) for blob in blobs if blob.job.behavior.batch_size}:
            applied = families.definitions(self._table.rows, project).items()
            related |= {(project, name) for name, row in applied if not batched.isdisjoint(awaited_jobs(row))}
        await self._load([*checked, *sorted(related)], lambda key: filter(None, [self._jobs[key].followed]))
        pools = self._catalog.settings(project).pools
        return JobSet(project, checked, self._jobs, moment(self._table.rows.time_ms), pools)

    async def warnings(self, blobs: Mapping[str, JobBlob], now: datetime) -> list[Problem]:
        """Return the warnings about jobs that are in the run table, by name. A member stands for its family."""
        project = self._project
        async for name, blob in in_slices(blobs.items()):
            if (row := self._catalog.defined(project, name)) and not row.family:
                self._add((project, name), blob, row.namespace)
        named = dict.fromkeys(family_key(self._table, (project, name)) for name in blobs)
        await self._load(list(named), lambda _key: ())
        checked = dict.fromkeys(key for key in named if key in self._jobs)
        await self._load([key for key in checked if concerns_readers(self._jobs[key].spec)], self._downstreams)
        await self._load(list(self._jobs), self._link)
        if any(job.spec.behavior.lookback for job in self._jobs.values()):
            await self._load_models()
        return self._placed(await asyncio.to_thread(warnings_between, JobSet(project, checked, self._jobs, now)))

    def _unscheduled_upstreams(self, blob: JobBlob) -> list[JobKey]:
        """Return the jobs in a job's `dependencies` that have no schedule in the run table."""
        keys = (followed_key(self._project, one.job) for one in blob.job.dependencies if one.job)
        rows = ((key, schedule_of(self._table, key)) for key in keys)
        return [key for key, schedule in rows if schedule is None or not schedule.terms.scheduled]

    def _add(self, key: JobKey, blob: JobBlob, namespace: str) -> None:
        project = key[0]
        after = blob.job.schedule.after
        self._blobs[key] = blob
        self._jobs[key] = LinkedJob(
            timing_bundle(blob.job, project, namespace, self._catalog.settings(project).presets),
            self._defining(followed_key(project, after)) if after else None,
            is_visible=self._reach.has(project, namespace),
        )

    async def _load(self, first: Sequence[JobKey], further: Callable[[JobKey], Iterable[JobKey]]) -> None:
        """Load some jobs, and all that they lead to. Those that are not applied or cannot be read are left out."""
        seen = set(first)
        wave = list(first)
        while wave:
            rows = {key: row for key in wave if key not in self._jobs and (row := self._catalog.defined(*key))}
            stored = await self._catalog.job_blobs(list(rows.values())) if rows else {}
            found: list[JobKey] = []
            async for key in in_slices(wave):
                if key in rows and rows[key].spec in stored:
                    self._add(key, stored[rows[key].spec], rows[key].namespace)
                found += further(key) if key in self._jobs else ()
            wave = [key for key in dict.fromkeys(found) if key not in seen]
            seen.update(wave)

    def _link(self, key: JobKey) -> list[JobKey]:
        """Give a job its links from the dependency graph, and return the jobs at their other ends."""
        table = self._table
        sample = self._sample(key)
        row = self._catalog.defined(*key)
        declared = [job for job in awaited_jobs(row) if families.named(table.rows.families, job)] if row else []
        upstreams = tuple(dict.fromkeys(map(self._defining, (*job_links.upstreams(table, sample), *declared))))
        is_visible = partial(self._reach.has_job, table)
        writers = {job: seen_resource(table.graph, sample, job, is_visible) for job in table.graph.unscheduled(sample)}
        writes = job_links.written_by(table, sample)
        self._jobs[key] = replace(self._jobs[key], upstreams=upstreams, unscheduled=writers, writes=writes)
        return [*upstreams, *writers]

    def _downstreams(self, key: JobKey) -> list[JobKey]:
        return [family_key(self._table, job) for job in job_links.downstreams(self._table, self._sample(key))]

    def _sample(self, key: JobKey) -> JobKey:
        return key[0], families.sample(self._table.rows, *key)

    def _defining(self, key: JobKey) -> JobKey:
        """Return the job or family that a dependency on this name stands for, after renames."""
        if family := families.named(self._table.rows.families, key):
            return key[0], family
        return key if key in self._jobs else family_key(self._table, key_meant(self._table, path_of(key)))

    async def _load_models(self) -> None:
        for key, blob in self._blobs.items():
            if digest := dbt_models.assets_of(blob.job, blob.assets).get(LISTING):
                with suppress(BlobError):  # `prime problems` reports a lost asset
                    self._jobs[key] = replace(self._jobs[key], models=await self._catalog.load(digest))

    def _placed(self, findings: Iterable[Finding]) -> list[Problem]:
        return [placed([problem], self._blobs[self._project, name])[0] for name, problem in findings]


def _links(table: Table, project: str, name: str, job: Job) -> Links:
    path = f"{project}/{name}"
    row = table.rows.triggered.get(path)
    starts = Starts() if row is None else row.starts
    awaited = tuple(upstream for owner, upstream in awaited_jobs(job) if owner == project)
    return Links(job.namespace, starts.continuous, path in table.rows.families, starts.success, awaited)

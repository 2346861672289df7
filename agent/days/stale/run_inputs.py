"""Whether a run that has just ended is stale already, because of its inputs or its revision."""

from __future__ import annotations

from collections.abc import Sequence

from agent.days.stale.draft import Roots, StaleDraft
from agent.days.stale.tick_links import TickLinks
from agent.jobspec.reads import Reader, reads
from agent.jobspec.revisions import kept_through_ms
from agent.lineage import job_links, partitions
from agent.lineage.builds import changed_inputs
from agent.lineage.changes import depends_on_past, is_undated, may_have_forgotten
from agent.lineage.given_up import GivenUpTicks
from agent.lineage.job_keys import record_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import FOR_EVER, StaleCause, TickResult, TickState
from agent.runtable.runs import past
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import Reading, changed_at

_Input = tuple[JobKey, Sequence[int]]  # a job, and the ticks of it that a run has read


class RunInputs:
    """The check of what one finished run of the job `key` has read.

    Attributes:
        is_final: `stale_roots` has found more than stale inputs: one has changed, or the run had an old revision.
    """

    def __init__(self, table: Table, links: TickLinks, draft: StaleDraft, key: JobKey, result: TickResult) -> None:
        self._table = table
        self._links = links
        self._draft = draft
        self._key = key
        self._result = result
        self.is_final = False

    async def stale_roots(self, *, was_stale: bool) -> Roots:
        """Return the jobs because of which the data of the run is stale. There are none if it is fresh.

        These are the job itself if the run had an old revision, the roots of the stale ticks that it has read, and the
        jobs that have changed since it read them. `was_stale` is the state of the tick before this run.
        """
        table = self._table
        result = self._result
        has_old_revision = await self._has_old_revision()
        roots = {self._key: StaleCause.REVISION} if has_old_revision else {}
        reading = Reading(result.read_index, result.end_index or FOR_EVER)

        # A retry can keep work that is so old that the table no longer knows all changes since.
        has_kept_work = result.resumed and result.changed
        in_doubt = has_kept_work and may_have_forgotten(table, result.read_index, stale=was_stale)

        inputs: list[_Input] = []
        changed: list[JobKey] = []
        if in_doubt or self._has_suspect_upstream():
            job = await self._links.job(self._key)
            if job is not None:
                inputs += await self._upstream_ticks(job, of_all_jobs=in_doubt)
                changed += changed_inputs(table, job, result.tick_ms, *reading)

        if own_ticks := await self._own_previous_tick():  # with `depends_on_past`
            inputs.append((self._key, own_ticks))
            if changed_at(table, self._key, own_ticks, [reading]) > result.read_index:
                changed.append(self._key)

        for upstream, ticks in inputs:
            for root, cause in self._draft.roots(upstream, ticks).items():
                roots.setdefault(root, cause)
            if in_doubt and any(is_undated(table, upstream, tick_ms) for tick_ms in ticks):
                changed.append(upstream)  # the time of its last change is unknown, so assume that it was later
        for upstream in changed:
            roots.setdefault(upstream, StaleCause.INPUT)
        self.is_final = has_old_revision or bool(changed)
        return roots

    async def overlooked_keys(self) -> Roots:
        """Return the members that have data for a run that was skipped for lack of it.

        They were added after its gates were made, or a full rebuild in between has yet to read them.
        """
        job = await self._links.job(self._key)
        if job is None:
            return {}
        unread = changed_inputs(self._table, job, self._result.tick_ms, self._result.end_index)
        roots = dict.fromkeys(unread, StaleCause.INPUT)
        for read in reads(job, self._result.tick_ms, TICKS_MAX):
            states = map(record_of(self._table, read.job).states.at, read.awaited)
            if read.direct and partitions.fans_in(self._table, self._key, read.job) and TickState.SUCCESS in states:
                roots[read.job] = StaleCause.INPUT
        self.is_final = bool(roots)
        return roots

    async def _has_old_revision(self) -> bool:
        """Return whether the run had an earlier `revision` of its job, and `revision_since` includes its tick."""
        since = self._result.outdated_since
        if since is None:  # no revision has outdated the run
            return False
        job = await self._links.job(self._key)
        if job is None:  # it is no longer applied
            return False
        return self._result.tick_ms > kept_through_ms(job.own.timeline, since)

    def _has_suspect_upstream(self) -> bool:
        """Return whether any input of the run can be stale or changed. This quick test loads no job's spec."""
        for upstream in job_links.upstreams(self._table, self._key):
            # It has changed since the run began to read.
            if self._table.changed.get(upstream, 0) > self._result.read_index:
                return True
            if self._draft.has_stale_ticks(upstream):
                return True
            if job_links.may_be_build(self._table, upstream):  # a job behind it may have changed
                return True
        return False

    async def _upstream_ticks(self, job: Reader, *, of_all_jobs: bool) -> list[_Input]:
        """Return the ticks that the run has read of the upstream jobs with stale ticks, or of all upstream jobs.

        Builds are left out. A stale build concerns a run only if the sources of the run's own day have changed.
        So are the ticks that were given up for a key. If one of them runs after all, that change outdates this run.
        """
        upstreams = {*job.links, *job.behind_builds}  # read directly, and through builds
        if not of_all_jobs:
            upstreams = {key for key in upstreams if self._draft.has_stale_ticks(key)}
        if not upstreams:
            return []
        found = reads(job, self._result.tick_ms, TICKS_MAX, upstreams - job.builds.keys())
        given_up = await GivenUpTicks(self._table, self._links.job).among_inputs(self._key, found)
        return [(read.job, [at for at in read.with_late if (*read.job, at) not in given_up]) for read in found]

    async def _own_previous_tick(self) -> tuple[int, ...]:
        """Return the tick of its own job that the run builds on with `depends_on_past`, or an empty tuple."""
        tick_ms = self._result.tick_ms
        previous_ms: int | None = self._result.after_ms
        is_unknown = previous_ms == tick_ms - 1  # the run was created without the time of the previous tick
        if is_unknown and depends_on_past(self._table, self._key):
            job = await self._links.job(self._key)
            previous_ms = None if job is None else job.own.timeline.previous_ms(tick_ms)
        # This passes over skipped ticks, and is empty without `depends_on_past`.
        gates = past.as_input(self._table, *self._key, previous_ms)
        return tuple(gate.ticks_ms[0] for gate in gates)

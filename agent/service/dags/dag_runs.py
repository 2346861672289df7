"""The use cases for the runs of a DAG: find one by its id in Airflow, list them, and start one."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import interval_of
from agent.jobspec.timing.window import Interval
from agent.runtable.rows.model import Run
from agent.service.auth.caller import Caller
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Accepted, Context, RunRequest, SuppressRefusal, new_id
from agent.service.dags import identities
from agent.service.dags.dags import Dag, Dags
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dag_datings import former_dating
from agent.service.jobs.dag_descriptions import description_of
from agent.service.queries import PARAMS_S, Queries
from agent.service.submit.runs import Runs
from agent.store.errors import BlobError
from agent.store.history.history import RunFilter
from agent.store.history.summaries import RunSummary
from agent.store.run_records import summary_of
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.timestamps import milliseconds, moment
from prime._dag_contract import PARTITION_KEY
from prime._dag_runs import DATES, ON_ASSETS, Dates, Identity, Traits, exact, identity, time_of, traits_of

LISTED_MAX: Final = 2000  # the newest runs of a DAG that one request looks at (P12)
CACHED_MAX: Final = 20_000  # identities (P12)
BUNDLES_MAX: Final = 16  # in the cache; the ticks between two applies share one
LASTING_PERCENT: Final = 20  # run ids get lasting keys while the table has less than this share of `requests_max`
RESETS_MAX: Final = 5  # tries of a reset that others overtake
AHEAD_MAX: Final = timedelta(minutes=1)  # for a caller whose clock is ahead
RUN_ID: Final = re.compile(r"[A-Za-z0-9_.~:+-]{1,250}")  # Airflow's default; such an id cannot become a command
RESERVED: Final = ("scheduled", "backfill", *ON_ASSETS)
EXISTS: Final = "idempotency_conflict"
_SPANS_MS: Final = tuple(3_600_000 * 32**power for power in range(4))  # of the search for a later tick
_EVER: Final = 2**62  # milliseconds


@dataclass(frozen=True, slots=True)
class DagRun:
    """A run by both its names."""

    summary: RunSummary
    identity: Identity


@dataclass(frozen=True, slots=True)
class Inputs:
    """What a run was accepted with; None for what is not available. major: of Airflow, if its job was a DAG."""

    bundle: Bundle | None = None
    major: int | None = None
    window: Interval | None = None
    has_deadlines: bool = False
    traits: Traits | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Trigger:
    """A request of Airflow's API for a run. needs_date: a missing logical date means now, as in version 1."""

    run_id: str | None
    logical_date: datetime | None
    run_after: datetime | None
    interval: Interval | None
    conf: Mapping[str, Any]
    note: str
    needs_date: bool
    partition_key: str | None = None


class DagRuns:
    """The use cases. Of the runs with one id in Airflow, only the newest counts."""

    def __init__(self, context: Context, catalog: Catalog, dags: Dags, queries: Queries, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._dags = dags
        self._queries = queries
        self._runs = runs
        self._cached = Recent[str, Identity](CACHED_MAX)
        self._bundles = Recent[str, Inputs](BUNDLES_MAX)
        self._microseconds = itertools.cycle(range(1000))  # requests within one millisecond get different dates

    # -- reads -------------------------------------------------------------------------------------------------------

    async def listed(
        self, dag: Dag, reach: Reach, first: datetime | None = None, last: datetime | None = None
    ) -> tuple[list[DagRun], bool]:
        """Return the newest runs, and whether there are no others. first, last: at least these logical dates."""
        timing = await self._catalog.timing(dag.project, dag.name)
        found = [run async for run in self._within(dag, timing, reach, await self._times(dag, timing, first, last))]
        newest = {run.identity.run_id: run for run in reversed(found)}
        return [run for run in found[:LISTED_MAX] if newest[run.identity.run_id] is run], len(found) <= LISTED_MAX

    async def find(self, dag: Dag, run_id: str, reach: Reach = UNLIMITED, *, search: bool = True) -> DagRun | None:
        """Return the run with an id of Airflow, or None.

        Its request key, or the time in the id, leads to the scheduled time, at which a repair may have put a newer run.
        search: whether to look through the newest runs for one that has neither, such as that of an asset.
        """
        timing = await self._catalog.timing(dag.project, dag.name)
        async for span in self._spans(dag, timing, run_id, search=search):
            async for run in self._within(dag, timing, reach, span):
                if run.identity.run_id == run_id:
                    return run
        return None

    async def _spans(self, dag: Dag, timing: Bundle, run_id: str, *, search: bool) -> AsyncIterator[range]:
        """Yield the scheduled times at which to look for an id, the cheapest first."""
        if (at_ms := await self._time_of_key(dag, run_id)) is not None:
            yield range(at_ms, at_ms + 1)
        if (at := identities.time_in(run_id)) is not None:
            yield range(milliseconds(at.replace(microsecond=0)), milliseconds(identities.latest_time(timing, at)))
            yield await self._times(dag, timing, at, at)
        if search and not run_id.startswith("scheduled__"):
            yield range(-_EVER, _EVER)

    async def next_dates(self, dag: Dag, tick_ms: int) -> Dates:
        """Return the dates that the run of a tick will have."""
        window = identities.window_at(await self._catalog.timing(dag.project, dag.name), moment(tick_ms))
        return identity(dag.major, moment(tick_ms), (window.start, window.end), {}, is_manual=False).dates

    async def inputs(self, run: Run) -> Inputs:
        """Return the inputs of any run. Those of a reported run have only the timing of its job."""
        try:
            found = await (self.of_bundle(run) if run.bundle else self._of_report(run))
            timing = found.bundle or await self._catalog.timing(run.project, run.job)
        except Refusal, BlobError, TimeoutError:
            return Inputs()
        try:
            return replace(found, window=interval_of(timing, moment(run.scheduled_at_ms)))
        except ValueError:  # the run fails with this reason
            return found

    async def _of_report(self, run: Run) -> Inputs:
        if (dating := former_dating(self._context.replica.table.rows, run)) is not None:
            return Inputs(dating.timing, dating.major)
        dag = await self._dags.find(run.project, run.job)
        return Inputs(major=None if dag is None else dag.major)

    async def of_bundle(self, run: Run) -> Inputs:
        """Return the inputs of a run that has a bundle, without its window. Raises Refusal, BlobError, TimeoutError."""
        if (found := self._bundles.get(run.bundle)) is None:
            async with asyncio.timeout(PARAMS_S):
                bundle = await self._queries.bundle(run)
                description = await description_of(self._context, bundle)
            found = Inputs(bundle)
            if description is not None:
                found = Inputs(
                    bundle,
                    description["major"],
                    has_deadlines=bool(description["deadlines"]),
                    traits=traits_of(description),
                )
            self._bundles.put(run.bundle, found)
        return found

    async def _times(self, dag: Dag, timing: Bundle, first: datetime | None, last: datetime | None) -> range:
        """Return the scheduled times that runs with logical dates in a period can have.

        An earlier schedule can have had longer windows, so it looks on until a tick has a later date.
        """
        start_ms = -_EVER if first is None else milliseconds(first.replace(microsecond=0))
        if last is None or not 1970 <= last.year < 9000:
            return range(start_ms, _EVER)
        end_ms = milliseconds(identities.latest_time(timing, last))
        for after_ms, before_ms in itertools.pairwise([end_ms + span_ms for span_ms in (0, *_SPANS_MS)]):
            like = RunFilter(project=dag.project, job=dag.name, scheduled_ms=range(after_ms, before_ms))
            for summary in sorted(await self._queries.summaries(like, LISTED_MAX), key=lambda one: one.scheduled_at_ms):
                if (found := await self._identify(dag, timing, summary)) is None:
                    continue
                if (found.dates.logical_date or found.dates.run_after) <= last:
                    end_ms = summary.scheduled_at_ms + 1
                elif found.run_type in ("scheduled", "backfill"):
                    return range(start_ms, end_ms)
        return range(start_ms, end_ms)

    async def _time_of_key(self, dag: Dag, run_id: str) -> int | None:
        requests = self._context.replica.table.rows.requests
        *used, _free = self._keys(dag, run_id)
        run = await self._queries.run_or_none(requests[used[-1]].run_id) if used else None
        return None if run is None else run.scheduled_at_ms

    async def _within(self, dag: Dag, timing: Bundle, reach: Reach, scheduled_ms: range) -> AsyncIterator[DagRun]:
        like = RunFilter(project=dag.project, job=dag.name, within=reach.within(dag.project), scheduled_ms=scheduled_ms)
        async for summary in in_slices(await self._queries.summaries(like, LISTED_MAX + 1)):
            if (found := await self._identify(dag, timing, summary)) is not None:
                yield DagRun(summary, found)

    async def _identify(self, dag: Dag, timing: Bundle, summary: RunSummary) -> Identity | None:
        """Return the identity of a run; None if retention has just deleted it."""
        if (found := self._cached.get(summary.run_id)) is not None:
            return found
        run = await self._queries.run_or_none(summary.run_id)
        if run is None:
            return None
        inputs = await (self.inputs(run) if run.bundle else self._of_report(run))
        found = identities.of_run(inputs.bundle or timing, inputs.major or dag.major, run)
        if inputs.traits is not None:
            found = exact(found, run.initiator, inputs.traits)
        if inputs.bundle is not None or not run.bundle:  # else it may be available later
            self._cached.put(summary.run_id, found)
        return found

    # -- starts ------------------------------------------------------------------------------------------------------

    async def trigger(self, dag: Dag, asked: Trigger, caller: Caller) -> DagRun:
        """Start a run for Airflow's API. Raises Refusal: "invalid", "apply_again", EXISTS, and as `Runs.submit`."""
        if DATES not in dag.params:
            text = f"the DAG {dag.id} was applied by an earlier release of prime; run `prime job apply` again"
            raise Refusal("apply_again", text, 400)
        partition = asked.partition_key
        if partition is not None and not dag.partitioned:
            raise Refusal("invalid", f"partition_key: the DAG {dag.id} is not partitioned; omit the key", 400)
        timing = await self._catalog.timing(dag.project, dag.name)
        now = moment(self._context.now_ms()) + timedelta(microseconds=next(self._microseconds))
        _check(asked, now)
        dates = _dates(timing, asked, now, needs_date=asked.needs_date or dag.major == 2)
        at = dates.logical_date or dates.run_after
        run_id = asked.run_id or f"manual__{at.isoformat()}"
        if asked.logical_date is not None:
            others, _all = await self.listed(dag, Reach.of(caller.rights), at, at)
            if any(run.identity.dates.logical_date == at for run in others):
                raise _exists(dag, f"the logical date {at.isoformat()}")
        conf = {"conf": dict(asked.conf)} if asked.conf else {}  # any value is an override
        keyed = {} if partition is None else {PARTITION_KEY: partition}
        is_plain_key = RUN_ID.fullmatch(partition or "")  # any other text could become a command, as `conf` can
        request = RunRequest(
            scheduled_at=at.replace(microsecond=0),
            body_hash=new_id(),  # as in Airflow, the same request is refused too
            params={**conf, **keyed, "run_id": run_id, DATES: msgspec.to_builtins(dates._asdict())},
            why=asked.note,
            checked=("run_id", DATES, *(keyed if is_plain_key else ())),
            pausable=True,
        )
        run = (await self.start(dag, run_id, request, caller)).run
        assert run is not None
        return DagRun(summary_of(run), Identity(run_id, "manual", "rest_api", dates, partition_key=partition))

    async def start(
        self, dag: Dag, run_id: str, request: RunRequest, caller: Caller, *, resets: bool = False
    ) -> Accepted:
        """Submit a run under an id of Airflow, which all callers share (P2). Raises Refusal(EXISTS) if it is in use.

        resets: the new run takes the id from the run that has it.
        """
        request = replace(request, held_ms=max(0, _due_ms(request) - self._context.now_ms()))
        tries = RESETS_MAX if resets else 1
        for _try in range(tries):
            *used, free = self._keys(dag, run_id)
            is_used = not resets and await self._is_used(dag, run_id, caller)
            requests = self._context.replica.table.rows.requests
            known = (key for key in (*used, free) if key in requests)
            repeated = next((key for key in known if requests[key].body_hash == request.body_hash), None)
            if is_used and not repeated:
                break
            shared = repeated or free, self._keep_ms(run_id, request, resets=resets)
            with SuppressRefusal(EXISTS):
                return await self._runs.submit(dag.project, dag.name, replace(request, shared_key=shared), caller)
        raise _exists(dag, f"the id {run_id!r}")

    async def _is_used(self, dag: Dag, run_id: str, caller: Caller) -> bool:
        """Return whether a run has an id. Retention frees it, although its key is still there."""
        if await self._time_of_key(dag, run_id) is not None:
            return True
        return await self.find(dag, run_id, Reach.of(caller.rights), search=False) is not None

    def _keys(self, dag: Dag, run_id: str) -> Iterator[str]:
        """Yield the request keys of the runs that have had an id, and then the key for the next one."""
        requests = self._context.replica.table.rows.requests
        key = first = f"job:{dag.project}/{dag.name}/{hashlib.sha256(run_id.encode()).hexdigest()[:32]}"
        while key in requests:
            yield key
            key = f"{first}/{requests[key].run_id}"
        yield key

    def _keep_ms(self, run_id: str, request: RunRequest, *, resets: bool) -> int:
        """Return how long the key of an id is kept. An id with the time of its run is found without a key."""
        rows = self._context.replica.table.rows
        at = identities.time_in(run_id)
        has_time = not resets and at is not None and at.replace(microsecond=0) == request.scheduled_at
        if has_time or len(rows.requests) * 100 >= rows.limits.requests_max * LASTING_PERCENT:
            return rows.limits.request_keep_ms
        return max(rows.limits.request_keep_ms, rows.limits.finished_keep_ms)


def _check(asked: Trigger, now: datetime) -> None:
    """Raise Refusal("invalid") for an id that Airflow refuses, and for a run that Airflow would start later."""
    if asked.run_id and not RUN_ID.fullmatch(asked.run_id):
        raise Refusal("invalid", f"dag_run_id: expected {RUN_ID.pattern}, got {asked.run_id[:250]!r}", 400)
    if asked.run_id and asked.run_id.startswith(tuple(f"{kind}__" for kind in RESERVED)):
        raise Refusal("invalid", f"dag_run_id: {asked.run_id!r} is reserved for non-manual runs", 400)
    for name, at in (("logical_date", asked.logical_date), ("run_after", asked.run_after)):
        if at is not None and not moment(0) <= at <= now + AHEAD_MAX:
            text = f"{name}: expected a time from 1970 until now, got {at.isoformat()}; prime starts runs immediately"
            raise Refusal("invalid", text, 400)


def _due_ms(request: RunRequest) -> int:
    """Return the time for which a run is triggered, or 0."""
    times = [request.scheduled_at] if request.scheduled_at else []
    if isinstance(dates := request.params.get(DATES), dict):
        with suppress(KeyError, AttributeError, ValueError, OverflowError):  # its tasks report invalid dates
            times.append(time_of(dates["run_after"]))
    return max(map(milliseconds, times), default=0)


def _dates(timing: Bundle, asked: Trigger, now: datetime, *, needs_date: bool) -> Dates:
    date = asked.logical_date or (now if needs_date else None)
    run_after = (asked.run_after or now).astimezone(UTC)
    if date is None:
        return Dates(run_after)
    if asked.interval is None:
        return identities.inferred(timing, date.astimezone(UTC), run_after)
    return Dates(run_after, date.astimezone(UTC), asked.interval.start, asked.interval.end)


def _exists(dag: Dag, what: str) -> Refusal:
    text = f"a run of the DAG {dag.id} with {what} already exists; use another one, or `prime run clear` for that run"
    return Refusal(EXISTS, text, 409)

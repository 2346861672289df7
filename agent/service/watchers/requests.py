"""The use cases of a running watcher: it begins, reports, submits events and saves its state."""

from __future__ import annotations

import hashlib
import re
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec import state
from agent.jobspec.changed_files import changed_message
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.checks.delivery_checks import variable_problem
from agent.jobspec.files import params
from agent.jobspec.jobspec import EVENT, FeedSpec, ParamType
from agent.jobspec.watchers import EPOCH, rejecting_spec
from agent.migrations.blobs import load_bundle
from agent.plugins import shipped
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.audit import BY_WATCHER
from agent.runtable.rows.model import Attempt, Origin, Run, RunState
from agent.runtable.rows.state_rows import NO_STATE, StoredState
from agent.service import event_room, slots
from agent.service.actions.older_runs import hidden_path
from agent.service.actions.run_actions import RunActions
from agent.service.auth.caller import Caller
from agent.service.context import Context, RunRequest, SuppressRefusal, new_id
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.changes import variables_in
from agent.service.queries import Queries
from agent.service.submit.runs import Runs
from agent.service.watcher_reports import Reported
from agent.service.watchers.messages import (
    WatchAnswer,
    WatchBeginAnswer,
    WatchCheckBody,
    WatchEventAnswer,
    WatchEventBody,
    WatchReplacedAnswer,
    WatchReplacedBody,
    WatchRunAnswer,
    WatchRunBody,
    WatchStateAnswer,
    WatchStateBody,
)
from agent.util.ids import AttemptKey
from prime._contract import EVENT_BYTES_MAX
from prime._file_warnings import shown

LIFETIME_S: Final = 86_400.0
AFTER_FAILED_ATTEMPT_S: Final = 3600.0  # the next run has all its retries again
AFTER_FAILED_RUN_S: Final = 60.0  # the success resolves the alert
RENEWALS: Final = 4  # of a repeated key, within `request_keep`
_NO_ROOM: Final = frozenset({"table_full", "line_full", "namespace_full"})
_PLAIN_KEY: Final = re.compile(r"[!-~]{1,200}")
_STATE_WAS_SET: Final = "the watcher's state was set or reset"


class _Caller(NamedTuple):
    """The attempt that has sent a request.

    Attributes:
        feeds: as the watcher is applied now; None if this attempt may submit nothing more.
        stop: why it should end, or "".
    """

    run: Run
    attempt: Attempt
    feeds: FeedSpec | None
    stop: str

    @property
    def path(self) -> str:
        return f"{self.run.project}/{self.run.job}"


class Watchers:
    """The use cases. Each can be repeated, and raises Refusal("forbidden") once its attempt has ended."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries, runs: Runs, actions: RunActions) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries
        self._runs = runs
        self._actions = actions

    async def begin(self, key: AttemptKey) -> WatchBeginAnswer:
        """Lend an attempt's slot, and return the current state. The first attempt after a reset starts a new epoch."""
        caller = await self._caller(key)
        recovery_s = self._recovery_s(caller)
        recovering = recovery_s is not None
        if caller.feeds is None or caller.stop:
            return WatchBeginAnswer(stop=caller.stop, recovering=recovering)
        if caller.feeds.variables and (problem := await self._variable_problem(caller.run, caller.feeds)):
            return WatchBeginAnswer(fail=f"trigger.files: {problem}", recovering=recovering)
        with SuppressRefusal("too_many_waiting"), SuppressRefusal("draining"):  # it keeps its slot then
            await slots.lend(self._context, key, deferred=True)
        row = self._state(caller)
        if EPOCH not in (stored := state.decoded(row.value)):
            with SuppressRefusal("state_moved"):
                await self._put_state(key, row.version, {**stored, EPOCH: new_id()})
        row = self._state(caller)
        if EPOCH not in (stored := state.decoded(row.value)):
            return WatchBeginAnswer(stop=_STATE_WAS_SET, recovering=recovering)
        # A queue may count each delivery, and give up on a message that every new run takes and cannot commit.
        _fail, blocked = await self._obstacles(caller.run, caller.feeds) if self._has_failed(caller) else ("", "")
        return WatchBeginAnswer(
            blocked=blocked,
            epoch=stored[EPOCH],
            version=row.version,
            state={name: stored.get(name, first) for name, first in caller.feeds.state.items()},
            every_s=caller.feeds.every_s,
            patience_s=caller.feeds.patience_s,
            lifetime_s=recovery_s or LIFETIME_S,
            recovering=recovering,
        )

    async def check(self, key: AttemptKey, sent: WatchCheckBody) -> WatchAnswer:
        """Pass on a report, and return whether the watcher may go on. This proposes nothing."""
        caller = await self._caller(key, sent.epoch)
        if caller.feeds is None:
            return WatchAnswer(stop=caller.stop)
        await self._context.reports.put(caller.path, Reported.of(key, sent.report, self._context.now_ms()))
        if caller.stop or not sent.asks_room:
            return WatchAnswer(stop=caller.stop)
        fail, blocked = await self._obstacles(caller.run, caller.feeds)
        return WatchAnswer(fail=fail, blocked=blocked)

    async def submit(self, key: AttemptKey, sent: WatchEventBody) -> WatchEventAnswer:
        """Return the committed run of an event (P1, P2), or why it has none yet."""
        caller = await self._caller(key, sent.epoch)
        if caller.feeds is None:
            return WatchEventAnswer(stop=caller.stop)
        digest, invalid = _checked_body(sent)
        name = _name_of(sent.key)
        # An invalid event does not use up its key, so it gets a real run once the function is corrected.
        stored_key = _request_key(sent.epoch, "invalid" if invalid else "event", name)
        rows = self._context.replica.table.rows
        answer = WatchEventAnswer(stop=caller.stop, invalid=invalid)
        if stored_key not in rows.requests:
            is_acknowledged = caller.feeds.of_asset  # the event cannot wait in its source
            fail, blocked = ("", "") if is_acknowledged else await self._obstacles(caller.run, caller.feeds)
            if fail or blocked:
                return WatchEventAnswer(stop=caller.stop, fail=fail, blocked=blocked)
            request = RunRequest(
                origin=Origin.EVENT,
                shared_key=(stored_key, rows.limits.request_keep_ms),
                body_hash=digest,
                params={} if invalid else {EVENT: sent.body},
                why=f"event {name}",
            )
            try:
                run_id = await self._start(caller.run, caller.feeds, request, invalid and f"the event {name} {invalid}")
            except Refusal as refusal:
                if refusal.code in _NO_ROOM:
                    return WatchEventAnswer(stop=caller.stop, blocked=refusal.message)
                if refusal.code != "idempotency_conflict":
                    raise
            else:
                return msgspec.structs.replace(answer, run=run_id)
        earlier = self._context.replica.table.rows.requests[stored_key]
        await self._renew(stored_key, earlier.keep_ms)
        return msgspec.structs.replace(answer, run=earlier.run_id, duplicate=True, conflict=earlier.body_hash != digest)

    async def _renew(self, stored_key: str, until_ms: int) -> None:
        """Keep the key of a repeated event for `request_keep` from now, and a bit longer to spare the log."""
        rows = self._context.replica.table.rows
        now_ms = self._context.now_ms()
        keep_ms = rows.limits.request_keep_ms
        if until_ms <= now_ms + keep_ms and rows.level >= levels.RENEWED_KEYS:
            await self._context.propose(c.RenewRequest(now_ms, stored_key, keep_ms + keep_ms // RENEWALS))

    async def earlier_run(self, key: AttemptKey, sent: WatchRunBody) -> WatchRunAnswer:
        """Return the run of an event that the watcher has submitted before."""
        run = await self._run_of(await self._caller(key, sent.epoch), sent)
        return WatchRunAnswer(run=run.id if run else "")

    async def replaced(self, key: AttemptKey, sent: WatchReplacedBody) -> WatchReplacedAnswer:
        """Mark a run as failed if it succeeded after its file was replaced, which its agent could not see."""
        replaced_ms = self._context.now_ms() - sent.s_ago * 1000
        caller = await self._caller(key, sent.epoch)
        run = await self._run_of(caller, sent)
        if run is None or run.finished_at_ms is None:
            return WatchReplacedAnswer(pending=run is not None)
        if run.state is RunState.SUCCESS and run.finished_at_ms > replaced_ms:
            bundle = load_bundle(await self._context.load(run.bundle))
            path = hidden_path(run, bundle)
            if path and not is_allowed(bundle.job, Check.CHANGED_FILE):
                name = BY_WATCHER + caller.run.job
                watcher = Caller(name, name, why=changed_message(shown(path)))
                with SuppressRefusal("run_replaced"), SuppressRefusal("run_final"):  # an operator was faster
                    await self._actions.mark(run.id, None, "failed", watcher)
        return WatchReplacedAnswer()

    async def _run_of(self, caller: _Caller, sent: WatchRunBody) -> Run | None:
        request = self._context.replica.table.rows.requests.get(_request_key(sent.epoch, "event", _name_of(sent.key)))
        run = await self._queries.run_or_none(request.run_id) if caller.feeds and request else None
        return run if run is not None and run.project == caller.run.project else None

    async def save(self, key: AttemptKey, sent: WatchStateBody) -> WatchStateAnswer:
        """Replace the state, unless a user has changed it."""
        caller = await self._caller(key, sent.epoch)
        if caller.feeds is None:
            return WatchStateAnswer(stop=caller.stop)
        own = (await self._own_bundle(caller.run)).job.feeds
        assert own
        declared = own.state
        if missing := sorted(declared.keys() - sent.value.keys()):
            return WatchStateAnswer(fail=f"the function has deleted state[{missing[0]!r}]; set it to None instead")
        try:
            value = {**state.changed(declared, sent.value), EPOCH: sent.epoch}
        except ValueError as error:
            return WatchStateAnswer(fail=f"trigger.watch.state: {error}")
        with SuppressRefusal("state_moved"):
            await self._put_state(key, sent.version, value)
            row = self._state(await self._caller(key))
            if row.value == state.encoded(value):
                return WatchStateAnswer(version=row.version)
        return WatchStateAnswer(stop=_STATE_WAS_SET)

    async def _start(self, own: Run, feeds: FeedSpec, request: RunRequest, rejection: str) -> str:
        """Submit the run of an event, or the one that fails with `rejection`, and return its id."""
        row = self._catalog.job(own.project, feeds.job)
        blob = await self._catalog.job_blob(row)
        if rejection:
            blob = msgspec.structs.replace(blob, job=rejecting_spec(blob.job, rejection), project_retry=False)
        name = BY_WATCHER + own.job
        done = await self._runs.submit_blob(own.project, row.namespace, blob, request, Caller(name, name))
        assert done.run is not None
        return done.run.id

    async def _obstacles(self, own: Run, feeds: FeedSpec) -> tuple[str, str]:
        """Return why a watcher must fail, and why its next event must wait. Either can be empty."""
        table = self._context.replica.table
        job = self._catalog.job(own.project, feeds.job)
        if broken := await event_room.why_broken(table, self._queries, own.project, feeds.job, job):
            return broken, ""
        full = event_room.why_full(table, own.project, own.namespace, feeds)
        return "", full or await event_room.why_held(self._context.replica, self._queries, own.project, feeds)

    async def _caller(self, key: AttemptKey, epoch: str | None = None) -> _Caller:
        """Return the attempt of a request, and compare it with the applied watcher and the current epoch."""
        run, _attempt = slots.open_attempt(self._context, key)
        own = await self._own_bundle(run)
        row = self._catalog.applied(run.project, run.job)
        is_applied = row is not None and row.namespace == run.namespace
        feeds = (await self._catalog.job_blob(row)).job.feeds if row is not None and is_applied else None
        run, attempt = slots.open_attempt(self._context, key)
        rows = self._context.replica.table.rows
        caller = _Caller(run, attempt, feeds or None, "")
        if not feeds or (switch := rows.triggered.get(caller.path)) is None:
            return caller._replace(feeds=None, stop="the job was deleted or moved, or has lost its trigger")
        if attempt.stop_wanted is not None:
            return caller._replace(feeds=None, stop="the run was cancelled")
        if epoch is not None and state.decoded(self._state(caller).value).get(EPOCH) != epoch:
            return caller._replace(feeds=feeds if feeds.of_asset else None, stop=_STATE_WAS_SET)  # it has no cursor
        if switch.off is not None:
            return caller._replace(stop="the job was disabled")
        if feeds != own.job.feeds:
            return caller._replace(stop="the job was changed")
        for name in feeds.variables or ():
            if self._variables(run).get(name) != own.variables.get(name):
                return caller._replace(stop=f"the variable {name} was changed")
        if self._has_outdated_programs(own):
            return caller._replace(stop="prime was upgraded")
        return caller._replace(stop="its agent is being drained" if rows.agents[attempt.agent].draining else "")

    def _has_outdated_programs(self, own: bundles.Bundle) -> bool:
        """Return whether a watcher's next run would get newer programs. Another attempt of this run would not.

        That is certain only when all agents run one release, because any of them may create that run.
        """
        name = own.job.task.name
        if name in self._catalog.plugin_rows(own.project) or name not in shipped():
            return False
        rows = self._context.replica.table.rows
        if rows.level < levels.RESTARTED_WATCHERS or own.plugins[name].programs == shipped()[name].programs:
            return False
        return len({agent.version for agent in rows.agents.values()}) == 1

    async def _own_bundle(self, run: Run) -> bundles.Bundle:
        """Return what a watcher's run was created with. Raises Refusal for any other run."""
        bundle = load_bundle(await self._context.load(run.bundle))
        if not bundle.job.feeds:
            raise Refusal("forbidden", f"the job {run.job} is not a watcher", 403)
        return bundle

    def _variables(self, run: Run) -> dict[str, str]:
        return variables_in(self._catalog.project(run.project), run.namespace)

    async def _variable_problem(self, own: Run, feeds: FeedSpec) -> str | None:
        """Return why a pattern is invalid now. Its variables can change after the apply that checked it."""
        job = await self._catalog.applied_spec(own.project, feeds.job)
        files = job and job.trigger and job.trigger.files
        return variable_problem(files, self._variables(own)) if files else None

    def _recovery_s(self, caller: _Caller) -> float | None:
        """Return how long an attempt must be healthy to make up for a failure, or None if there was none."""
        if self._has_failed(caller):
            return AFTER_FAILED_RUN_S
        return AFTER_FAILED_ATTEMPT_S if caller.attempt.number > 1 else None

    def _has_failed(self, caller: _Caller) -> bool:
        """Return whether a run of the watcher has failed since its last success."""
        switch = self._context.replica.table.rows.triggered.get(caller.path)
        return switch is not None and bool(switch.failures or switch.alarms)

    def _state(self, caller: _Caller) -> StoredState:
        return self._context.replica.table.rows.states.get(caller.path, NO_STATE)

    async def _put_state(self, key: AttemptKey, version: int, value: state.State) -> None:
        await self._context.propose(c.PutState(self._context.now_ms(), "", version, state.encoded(value), key))


def _name_of(event_key: str) -> str:
    return event_key if _PLAIN_KEY.fullmatch(event_key) else f"sha256:{_hash(event_key.encode())}"


def _request_key(epoch: str, kind: str, name: str) -> str:
    return f"{BY_WATCHER}{epoch}/{kind}/{name}"


def _checked_body(sent: WatchEventBody) -> tuple[str, str]:
    """Return the hash of an event's body, whatever the order of its keys, and why the body is invalid or ""."""
    if sent.invalid:
        return "", sent.invalid
    if len(sent.body.encode()) > EVENT_BYTES_MAX:
        return "", f"has more than {EVENT_BYTES_MAX} bytes"
    try:
        return _hash(msgspec.json.encode(params.read(ParamType.JSON, sent.body), order="sorted")), ""
    except ValueError as error:
        return "", f"is not valid: {error}"


def _hash(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()

"""How runs without a success have ended, from the history and their logs. Each run is read once.

A request waits for a bounded number of runs and a bounded time. The others are read afterwards, slowly (P12).
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from http import HTTPStatus
from typing import Final, Literal

import msgspec

from agent.errors import Refusal
from agent.runtable.rows.gate_rows import GateKind, GatePlan, GateState
from agent.runtable.rows.model import InstanceKind, Reason, Run, RunState
from agent.runtable.rows.workspace_rows import Workspace
from agent.runtable.runs.approvals import step_of
from agent.runtable.views.explain_gates import gate_sentence
from agent.runtable.views.steps import is_step
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context
from agent.service.problems.run_causes import cause, first_failed, how_it_failed, is_unapproved
from agent.service.problems.waits import strict_gates
from agent.store.errors import HistoryError, LogsError
from agent.store.run_records import run_of
from agent.util.clock import loop_time

log = logging.getLogger(__name__)

KEPT_MAX: Final = 50_000  # runs in memory, and runs that wait to be read
AT_ONCE: Final = 4
READ_S: Final = 10.0  # for the logs of one run
PAUSE_S: Final = 0.05  # after each run, while no request waits
AGAIN_S: Final = 60.0  # until a run is read again that was out of reach
LENGTH_MAX: Final = 300  # characters of a line
MOVED: Final = "its run belongs to the namespace that the job had before"
_ESCAPE: Final = re.compile(r"\x1b\[[0-9;?]*[ -/]*[@-~]|\x1b.|[\x00-\x08\x0b-\x1f\x7f]")
_REMARKS: Final = ("warning: ", "note: ")  # such lines can follow an error, and are not its cause
_STREAMS: Final[tuple[Literal["stderr", "stdout"], ...]] = ("stderr", "stdout")

EndedRun = tuple[str, int | None] | tuple[str, str, int, str]
"""A run and its end, as it may run again. If the table has forgotten its id: its project, job, tick and state."""
ReadOutput = Callable[[Run, str, int, Literal["stderr", "stdout"]], Awaitable[str]]
"""Returns the last lines of an attempt (instance, number), wherever they are. Raises Refusal, LogsError."""


class Ending(msgspec.Struct, frozen=True, gc=False):
    """How a run has ended. `how` is "" if its record is not available.

    Attributes:
        why: what has happened, with the value of a failed item.
        how: the same without that value.
        hook, step: the failed instance, if that is a hook; if it is a step, or the step of a failed item.
        output: the last line of the failed attempt's stderr, or else of its stdout.
        explains: whether that line says why. It does not if the attempt was stopped.
        awaited: the job and the first and last tick of each gate that was not open.
        inputs: the same for the open gates that one failed tick would shut.
        previous_ms: as in `SubmitRun`, if its past has ended the run.
        bundle, made_ms: the job as the run had it, and a time before which that was read.
        again_s: when it is read again, None = never.
        scope: the project and the namespace of the run.
        workspace, ended_ms: its folder, and its end.
        unapproved: an approval was rejected or has timed out.
    """

    why: str = ""
    how: str = ""
    instance: str = ""
    output: str = ""
    explains: bool = False
    awaited: tuple[tuple[str, int, int], ...] = ()
    previous_ms: int | None = None
    run_id: str = ""
    bundle: str = ""
    made_ms: int = 0
    again_s: float | None = None
    scope: tuple[str, str] | None = None
    hook: str = ""
    inputs: tuple[tuple[str, int, int], ...] = ()
    workspace: Workspace | None = None
    ended_ms: int | None = None
    step: str = ""
    unapproved: bool = False


class Endings:
    """The endings that are known, and the reading of others.

    Attributes:
        read_output: set by the API, which knows where logs are.
        count: how many runs were read.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self.read_output: ReadOutput | None = None
        self.count = 0
        self._known: dict[EndedRun, Ending] = {}
        self._wanted: dict[EndedRun, None] = {}  # the most urgent last
        self._reading: set[EndedRun] = set()
        self._readers: set[asyncio.Task[None]] = set()
        self._waiting: list[tuple[set[EndedRun], asyncio.Event]] = []

    def get(self, run: EndedRun, reach: Reach = UNLIMITED) -> Ending | None:
        """Return how a run has ended, or None if that is not read yet. A run beyond the reach reveals no message."""
        found = self._known.get(run)
        if found is not None and found.again_s is not None and found.again_s < loop_time():
            self._known[run] = msgspec.structs.replace(found, again_s=None)
            self._want([run])
        if found is not None and found.scope is not None and not reach.has(*found.scope):
            return Ending(MOVED, MOVED, awaited=found.awaited, previous_ms=found.previous_ms)
        return found

    async def read(self, runs: Sequence[EndedRun], most: int, patience_s: float) -> None:
        """Have runs read, the first ones first. Wait for `most` of them, but no longer than the patience."""
        missing = [run for run in runs[:KEPT_MAX] if run not in self._known]
        self._want(missing)
        waiting = set(missing[:most]), asyncio.Event()
        if not waiting[0] or patience_s <= 0:
            return
        self._waiting.append(waiting)
        try:
            async with asyncio.timeout(patience_s):
                await waiting[1].wait()
        except TimeoutError:
            log.debug("causes of failures are still being read", extra={"runs": len(waiting[0])})
        finally:
            self._waiting = [other for other in self._waiting if other is not waiting]

    async def close(self) -> None:
        """Stop reading."""
        self._wanted.clear()
        for reader in self._readers:
            reader.cancel()
        await asyncio.gather(*self._readers, return_exceptions=True)

    def _want(self, runs: Sequence[EndedRun]) -> None:
        if len(self._wanted) + len(runs) > 2 * KEPT_MAX:
            self._wanted.clear()
        for run in reversed(runs):
            self._wanted.pop(run, None)
            if run not in self._reading:
                self._wanted[run] = None
        self._readers = {reader for reader in self._readers if not reader.done()}
        for _ in range(min(AT_ONCE - len(self._readers), len(self._wanted))):
            self._readers.add(asyncio.create_task(self._read_all(), name="causes of failures"))

    async def _read_all(self) -> None:
        while self._wanted:
            run, _ = self._wanted.popitem()
            self._reading.add(run)
            try:
                ending = await self._ending(run)
            finally:
                self._reading.discard(run)
            if len(self._known) >= KEPT_MAX:
                del self._known[next(iter(self._known))]
            self._known[run] = ending
            self.count += 1
            for runs, done in self._waiting:
                runs.discard(run)
                if not runs:
                    done.set()
            if self._wanted and not self._waiting:
                await asyncio.sleep(PAUSE_S)

    async def _ending(self, wanted: EndedRun) -> Ending:
        replica = self._context.replica
        later_s = loop_time() + AGAIN_S
        run = None
        run_id = wanted[0]
        try:
            if len(wanted) != 2:
                found = await asyncio.to_thread(replica.history.run_of_tick, *wanted)
                run_id = found or ""
            run = replica.run(run_id)
            row = await asyncio.to_thread(replica.history.get, run_id) if run is None else None
            run = run_of(row) if row is not None else run
        except HistoryError as error:
            log.warning("the record of a run cannot be read", extra={"run": run_id, "error": str(error)})
        if run is None:  # retention has deleted it, or this agent does not have it yet
            return Ending(again_s=later_s if replica.history.missing else None)
        made_ms = 0 if run.replay else run.created_at_ms  # a replay has the job as it was when the replay began
        inputs = _spans(strict_gates(run)) if run.shut_by is None else ()
        scope = (run.project, run.namespace)
        ending = msgspec.structs.replace(
            _from_record(run), run_id=run.id, bundle=run.bundle, made_ms=made_ms, scope=scope, inputs=inputs
        )
        ending = msgspec.structs.replace(ending, workspace=run.workspace, ended_ms=run.finished_at_ms)
        try:
            async with asyncio.timeout(READ_S):
                return msgspec.structs.replace(ending, output=await self._last_line(run))
        except (Refusal, LogsError, OSError, TimeoutError) as error:
            log.debug("a last line is not available", extra={"run": run_id, "error": str(error)})
            gone = isinstance(error, Refusal) and error.status in {HTTPStatus.NOT_FOUND, HTTPStatus.GONE}
            return msgspec.structs.replace(ending, again_s=None if gone else later_s)

    async def _last_line(self, run: Run) -> str:
        failed = first_failed(run)
        if failed is None or failed.last is None or failed.reason is Reason.MARKED:
            return ""
        return await self.last_line(run, failed.plan.name, failed.last.number)

    async def last_line(self, run: Run, instance: str, number: int) -> str:
        """Return the masked last line of an attempt's stderr, or else of its stdout. Raises as `ReadOutput`."""
        found_instance = run.instance(instance)
        if self.read_output is None or (found_instance and found_instance.plan.kind is InstanceKind.APPROVAL):
            return ""
        for stream in _STREAMS:
            text = await self.read_output(run, instance, number, stream)
            lines = (_ESCAPE.sub("", line).strip() for line in reversed(text.splitlines()))
            if found := next((line for line in lines if line and not line.startswith(_REMARKS)), ""):
                return _shortened(found)
        return ""


def _shortened(line: str) -> str:
    """Return a line of at most LENGTH_MAX characters. Its end stays, because wrapped errors have their cause there."""
    end = f" ... {line[-LENGTH_MAX // 3 :]}"
    return line if len(line) <= LENGTH_MAX else line[: LENGTH_MAX - len(end)] + end


def _from_record(run: Run) -> Ending:
    failed = first_failed(run)
    shut_by = run.shut_by
    if run.state is RunState.CANCELLED:
        why = f"cancelled by {run.cancelled_by or 'an operator'}{_reason(run, 'cancel')}"
        why = why.removesuffix(f" ({run.cancelled_by})")  # a repair names itself in its reason too
        return Ending(why, why)
    if failed is not None and failed.reason is Reason.MARKED:
        why = f"marked as failed{_reason(run, 'mark')}"
        return Ending(why, why, failed.plan.name)
    if failed is not None and failed.plan.kind is InstanceKind.APPROVAL:
        why = how_it_failed(failed)
        guarded = run.instance(step_of(failed.plan))
        step = guarded.plan.name if guarded is not None and is_step(run, guarded) else ""
        return Ending(why, why, failed.plan.name, step=step, unapproved=is_unapproved(failed))
    if failed is not None:
        explains = failed.reason is Reason.EXIT_CODE
        hook = "" if failed.plan.kind in {InstanceKind.TASK, InstanceKind.SENSOR} else failed.plan.name
        step = failed.plan.in_job if is_step(run, failed) else ""
        return Ending(cause(run)[1], how_it_failed(failed), failed.plan.name, explains=explains, hook=hook, step=step)
    if shut_by is None:
        said = next((one for one in run.instances if one.message), None)
        why = f"{said.plan.name}: {said.message}" if said else (run.reason or run.state).replace("_", " ")
        return Ending(why, why)
    awaited = _spans(gate.plan for gate in run.gates if gate.state is not GateState.OPEN and gate.plan.ticks_ms)
    previous_ms = (run.previous_ms or run.scheduled_at_ms - 1) if shut_by.plan.kind is GateKind.PAST else None
    why = gate_sentence(shut_by)
    return Ending(why, why, awaited=awaited, previous_ms=previous_ms)


def _spans(plans: Iterable[GatePlan]) -> tuple[tuple[str, int, int], ...]:
    return tuple((f"{plan.project}/{plan.job}", min(plan.ticks_ms), max(plan.ticks_ms)) for plan in plans)


def _reason(run: Run, action: str) -> str:
    """Return the reason that an operator or prime gave for the last such action, with a colon in front; "" = none."""
    entry = next((entry.what for entry in reversed(run.audit) if entry.what.startswith(action)), "")
    return "".join(re.sub(r"^cancel, as ", "cancel: ", entry).partition(": ")[1:])[:LENGTH_MAX]

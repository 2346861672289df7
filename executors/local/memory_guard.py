"""The `memory-guard` setting, which kills the largest local attempt before the kernel has to kill something.

The guard is a thread of the supervisor, because a busy agent would react too late. An agent can have several
supervisors. Each guard therefore compares all attempts in the state directory, and only one guard acts at a time.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import json
import signal
import time
from dataclasses import replace
from pathlib import Path
from typing import Final, NoReturn

from executors.base import Outcome
from executors.host import boot_id
from executors.local.free_memory import FreeMemory, MemorySupply
from executors.local.memory_limit import used_together
from executors.process_state import EXIT, GUARDED, RECORD, locked, noted_task, write_json
from executors.procfs import descendants_of
from executors.watchdog_processes import ProcessInfo, read_process, send, work_of

_RESERVE_SHARE: Final = 0.1  # of a supply: with less available, memory is short
_RESERVE_BYTES_MAX: Final = 512 * 2**20
_GROWTH_BYTES_PER_S: Final = 8 * 2**30  # faster than tasks can fill memory, so a check comes before it is all gone
_CHECK_MIN_S: Final = 0.01
_CHECK_MAX_S: Final = 1.0
_RELEASE_S: Final = 2.0  # how long a killed process may take to release its memory
_LOCK: Final = ".memory-guard"  # not a valid name of an attempt


class MemoryGuard:
    """The guard of the attempts whose state directories are in `states`."""

    def __init__(self, states: Path, memory: FreeMemory) -> None:
        self._states = states
        self._memory = memory

    def run_forever(self) -> NoReturn:
        """Check repeatedly, and more often the less memory is left."""
        while True:
            available_bytes = 0
            with contextlib.suppress(OSError, MemoryError):  # the supervisor lacks files or memory for the moment
                supplies = self._memory.supplies()
                available_bytes = min((supply.available_bytes for supply in supplies), default=_GROWTH_BYTES_PER_S)
                if _shortest(supplies) is not None:
                    self.relieve()
            time.sleep(min(max(available_bytes / _GROWTH_BYTES_PER_S, _CHECK_MIN_S), _CHECK_MAX_S))

    def relieve(self) -> None:
        """Kill the largest attempt if memory is short, and wait until it has released its memory. Raises OSError.

        Attempts that together hold less than what is still available are spared: another program caused the shortage.
        """
        with locked(self._states / _LOCK):
            supply = _shortest(self._memory.supplies())  # another guard may have just made room
            if supply is None:
                return
            attempts = self._running()
            sizes = {state: used_together([process.pid for process in work]) for state, work in attempts.items()}
            if sum(sizes.values()) <= max(supply.available_bytes, 0):
                return
            largest = max(sizes, key=sizes.__getitem__)
            note = {"used_bytes": sizes[largest], "total_bytes": supply.total_bytes, "owner": supply.owner}
            with contextlib.suppress(OSError):  # on a full disk, the attempt fails with its exit code instead
                write_json(largest / GUARDED, note)
            _kill(attempts[largest], noted_task(largest))

    def _running(self) -> dict[Path, list[ProcessInfo]]:
        """Return the processes of each running attempt, by its state directory."""
        records = {}
        for file in self._states.glob(f"*/{RECORD}"):
            with contextlib.suppress(OSError, ValueError, KeyError, TypeError):  # just removed, or in another format
                record = json.loads(file.read_bytes())
                if record["boot_id"] == boot_id() and not file.with_name(EXIT).exists():
                    records[file.parent] = {key: record[key] for key in ("pid", "directory", "limit_us")}
        supervisors = {record["pid"] for record in records.values()}
        pids = [pid for supervisor in supervisors for pid in descendants_of(supervisor)]
        processes = {process.pid: process for process in map(read_process, pids) if process is not None}
        return {state: work_of({**record, "state": state}, processes, boot_id()) for state, record in records.items()}


def _shortest(supplies: list[MemorySupply]) -> MemorySupply | None:
    """Return the supply with the least memory left, among those that are below their reserve."""
    short = (one for one in supplies if one.available_bytes < min(_RESERVE_SHARE * one.total_bytes, _RESERVE_BYTES_MAX))
    return min(short, key=lambda supply: supply.available_bytes, default=None)


def _kill(work: list[ProcessInfo], task: tuple[int, int] | None) -> None:
    """Kill the task before its children. Otherwise a script could outlive its killed command and exit with 0."""
    in_order = sorted(work, key=lambda process: (process.pid, process.start_ticks) != task)
    for wait_s in (0, _RELEASE_S):
        for process in in_order:
            send(process.pid, process.start_ticks, signal.SIGKILL, wait_s)


def explained(outcome: Outcome, state: Path) -> Outcome:
    """Return the outcome of an attempt, with the reason `oom` if a guard killed it."""
    if (outcome.reason, outcome.exit_code) != ("exit_code", 128 + signal.SIGKILL):
        return outcome
    try:
        note = json.loads((state / GUARDED).read_bytes())
    except FileNotFoundError, ValueError:  # the latter: torn by a power cut
        return outcome
    message = (
        f"out of memory: memory-guard killed this task, the largest at {note['used_bytes'] >> 20}Mi, because "
        f"{note['owner']} had almost used up its {note['total_bytes'] >> 20}Mi. "
        "Reduce the task's memory use, or request enough memory for it"
    )
    usage = outcome.usage
    if usage is not None and (usage.peak_memory_bytes or 0) < note["used_bytes"]:
        usage = replace(usage, peak_memory_bytes=note["used_bytes"], memory_source="sampled")
    return replace(outcome, reason="oom", message=message, usage=usage)

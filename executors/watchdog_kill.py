"""The watchdog's way to end attempts: SIGTERM, after a grace SIGKILL, repeated until each is seen ended.

A guard's `end` is a JSON object with all that is needed to find the attempt. Its `kind` determines the format:

    process     {"kind", "state", "directory", "limit_us"}    see `watchdog_processes.work_of`
    docker      {"kind", "url", "certificates", "name", "directory"}
    agent       {"kind"}: it runs within the agent, and ends with it

An engine that hangs, or hundreds of attempts, must not delay the end of any attempt. One thread therefore handles all
local attempts, and each container has a thread of its own.

The watchdog uses this file, so it needs the standard library only.
"""

from __future__ import annotations

import queue
import signal
import threading
import time
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING, Any, Final

from executors import watchdog_processes
from executors.host import boot_id, boottime_s
from executors.watchdog_state import Guard

if TYPE_CHECKING:
    from executors.watchdog_docker import Engine

AGAIN_S: Final = 0.05  # between checks of the attempts being ended
CONTAINER_AGAIN_S: Final = 0.2
SILENT_MAX_S: Final = 2.0  # the same if the engine does not answer: it may be gone for good, and the work with it
QUIET: Final = 2  # checks that must find nothing; one may miss a process that forks and ends during the check
LOOK_S: Final = 1.0  # between checks of an ended container, as a start of it may still be under way
KINDS: Final = ("process", "docker", "agent")


def problem_of(end: dict[str, Any]) -> str:
    """Return why such an attempt could not be ended; "" = it could. Also does slow preparations, such as imports."""
    try:
        match end["kind"]:
            case "process":
                known = type(end["limit_us"]) is int and str(end["state"]).startswith("/")
                return "" if known and str(end["directory"]).startswith("/") else f"{end}: no local attempt is named"
            case "docker":
                _engine(end)
                return "" if end["name"] and end["directory"] else f"{end}: no container is named"
            case "agent":
                return ""
            case kind:
                return f"attempts of the kind {kind!r} cannot be ended by the watchdog; it knows {', '.join(KINDS)}"
    except (KeyError, ValueError) as error:
        return f"{end}: {error}"


def _engine(end: dict[str, Any]) -> Engine:
    from executors.watchdog_docker import Engine

    return Engine(str(end["url"]), str(end.get("certificates") or ""))


class Ends:
    """The attempts that are being ended or have ended."""

    def __init__(self, on_ended: Callable[[], None]) -> None:
        """Prepare an empty set. on_ended: called in some thread whenever an attempt is seen ended."""
        self._on_ended = on_ended
        self._lock = threading.Lock()
        self._guards: dict[str, Guard] = {}
        self._ended: set[str] = set()
        self._signaled: set[str] = set()  # names that were sent a signal, or may have been
        self.unsignaled: queue.SimpleQueue[str] = queue.SimpleQueue()  # seen ended, without any signal

    def begin(self, guards: Iterable[tuple[Guard, float]], signaled: Collection[str] = ()) -> None:
        """Begin to end these attempts, and return at once.

        Args:
            guards: each with the CLOCK_BOOTTIME from which it gets SIGKILL instead of SIGTERM.
            signaled: names of those that may already have been sent a signal by another process.
        """
        guards = list(guards)
        with self._lock:
            self._guards.update({guard.name: guard for guard, _ in guards})
            self._signaled.update(signaled)
        local = [(guard, kill_at_s) for guard, kill_at_s in guards if guard.end["kind"] == "process"]
        if local:
            self._thread(self._end_local, local)
        for guard, kill_at_s in guards:
            if guard.end["kind"] == "docker":
                self._thread(self._end_container, guard, kill_at_s)
            elif guard.end["kind"] == "agent":  # the agent is dead, or ends it
                self._mark_signaled(guard.name)
                self._mark_ended(guard.name)

    def release(self, name: str) -> None:
        """Forget this attempt. The agent has its end on record."""
        with self._lock:
            self._guards.pop(name, None)
            self._ended.discard(name)
            self._signaled.discard(name)

    def ended(self, name: str) -> bool:
        """Return whether this attempt was seen ended."""
        with self._lock:
            return name in self._ended

    def signaled(self, name: str) -> bool:
        """Return whether this attempt was sent a signal, or may have been."""
        with self._lock:
            return name in self._signaled

    @staticmethod
    def _thread(target: Callable[..., None], *arguments: object) -> None:
        threading.Thread(target=target, args=arguments, daemon=True).start()

    def _is_pending(self, name: str) -> bool:
        with self._lock:
            return name in self._guards

    def _mark_signaled(self, name: str) -> None:
        with self._lock:
            if name in self._guards:
                self._signaled.add(name)

    def _mark_ended(self, name: str) -> None:
        with self._lock:
            new = name in self._guards and name not in self._ended
            if new:
                if name not in self._signaled:
                    self.unsignaled.put(name)
                self._ended.add(name)
        if new:
            self._on_ended()

    # -- local attempts ----------------------------------------------------------------------------------------------

    def _end_local(self, guards: list[tuple[Guard, float]]) -> None:
        """End local attempts. None of them can start any more: the not-after of a start is before the lease's end."""
        boot = boot_id()
        quiet = dict.fromkeys((guard.name for guard, _ in guards), 0)
        term_sent: set[tuple[int, int]] = set()
        left = {guard.name: (guard, kill_at_s) for guard, kill_at_s in guards}
        while left:
            processes = watchdog_processes.list_processes()
            for name, (guard, kill_at_s) in list(left.items()):
                kill = boottime_s() >= kill_at_s
                work = watchdog_processes.work_of(guard.end, processes, boot)
                quiet[name] = 0 if work else quiet[name] + 1
                for process in work:
                    key = (process.pid, process.start_ticks)
                    if kill or key not in term_sent:
                        term_sent.add(key)
                        if not watchdog_processes.send(*key, signal.SIGKILL if kill else signal.SIGTERM):
                            self._mark_signaled(name)
                if quiet[name] == QUIET:
                    del left[name]
                    self._mark_ended(name)
            time.sleep(AGAIN_S)

    # -- containers --------------------------------------------------------------------------------------------------

    def _end_container(self, guard: Guard, kill_at_s: float) -> None:
        """End a container, until the agent has its end on record: an accepted start may still take effect."""
        from executors.watchdog_docker import EngineSilent

        engine = _engine(guard.end)
        name = str(guard.end["name"])
        term_sent = killed = False
        silent_s = CONTAINER_AGAIN_S
        while self._is_pending(guard.name):
            kill = boottime_s() >= kill_at_s
            wait_s = CONTAINER_AGAIN_S
            try:
                state = engine.look(name)
                silent_s = CONTAINER_AGAIN_S
                if not state.runs:
                    if state.status != "exited":  # an exited container ran and ended by itself
                        self._mark_signaled(guard.name)
                    if state.status == "created":
                        engine.discard(name)
                    else:
                        self._mark_ended(guard.name)
                        wait_s = LOOK_S
                elif kill:
                    self._mark_signaled(guard.name)
                    if killed:  # the engine has accepted the kill, and the container is still running
                        watchdog_processes.kill_mounted(guard.end["directory"])
                    engine.kill(name, "SIGKILL")
                    killed = True
                elif not term_sent:
                    self._mark_signaled(guard.name)
                    engine.kill(name, state.stop_signal)
                    term_sent = True
            except EngineSilent:
                if kill:
                    self._mark_signaled(guard.name)
                    watchdog_processes.kill_mounted(guard.end["directory"])
                wait_s = silent_s = min(SILENT_MAX_S, 1.1 * silent_s)
            time.sleep(wait_s)

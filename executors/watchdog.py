"""The watchdog: a small process beside each agent that ends the agent's attempts when their lease ends (P3).

An attempt outlives its agent. If the agent is dead or stuck, only the watchdog can stop the work on that host before
another agent gets it. The agent therefore reports each attempt to the watchdog *before* it starts it, and each lease
before it relies on it. Without an acknowledgement there is no start and no lease.

`python -I -S watchdog.py DIRECTORY` is the watchdog of the agent with that data directory. A lock ensures that there is
only one. It listens on `watchdog.sock` in that directory and reports this by a line on its standard output. It runs in
a session of its own, so it survives when its agent is killed. The next agent of that directory takes it over. It ends
by itself when it has no agent and no attempt that it must ever end. Attempts that may run without a limit need no
watchdog, and the next one finds them on disk.

Messages are JSON objects, one per line. The agent's messages carry a number `n`, which the response repeats next to
`ok`:

    hello version                   -> until_s, epoch, guards (names), fenced ({name: ms}), version, pid, and
                                       agent_killed_ms: when the watchdog killed the previous agent; 0 = it did not
    guard name epoch waits end runs -> after it is written; or ok false and `why`: no start. With `full`: retry later
    release name                    the attempt's end is on record
    renew until_s epoch stop_s      a lease
    bind until_s                    the agent is no longer alone in its cluster; response after it is durable
    look [name]                     -> stopped: whether the attempt was sent a signal. false = it had ended before;
                                    null = not known yet. All earlier `fenced` events are sent before this response
    here                            the reply to the event "over"
    bye                             the agent ends normally
    retire                          end at once, to make way for another version; the state stays on disk

The watchdog's own messages carry an `event`. "over": a lease has ended, and the agent must reply. "fenced", with `name`
and `at_ms`: this attempt is about to be ended.

When CLOCK_BOOTTIME passes the end of the lease, the watchdog takes these steps:

1. It kills an agent that does not reply, and records that for the next one.
2. It records the attempts as fenced, durably.
3. It ends them: SIGTERM at once, SIGKILL `stop_s` after the lease's end (`watchdog_kill`).

Step 2 takes at most `MARK_S`, even if the disk hangs: a missing record is better than work that is not ended in time.

An attempt may have ended before that, while its agent was dead or just when it was fenced. Its result counts if it was
never sent a signal. Clocks cannot decide this, so the watchdog records whether it sent one.

This program uses the standard library only, so that it starts at once and needs little memory.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import itertools
import json
import os
import queue
import select
import signal
import socket
import struct
import sys
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

if __name__ == "__main__":  # isolated mode leaves this file's package out of the path
    sys.path.append(str(Path(__file__).resolve().parents[1]))

from executors.host import boot_id, boottime_s
from executors.process_state import NO_SPACE
from executors.procfs import start_ticks
from executors.watchdog_kill import Ends, problem_of
from executors.watchdog_processes import send
from executors.watchdog_state import FOREVER, LINES_MAX, NEVER, Guard, StateFile

VERSION: Final = 2  # the format of the messages, see docs/design/data.md#processes-across-releases
SOCKET: Final = "watchdog.sock"
LOCK: Final = "watchdog.lock"
ERROR: Final = "watchdog.error"
READY: Final = b"ready\n"
LOCK_S: Final = 5.0  # how long the previous watchdog may take to end
REPLY_S: Final = 1.0  # how long an agent may take to reply, at most a third of the grace
MARK_S: Final = 0.5
KILL_S: Final = 1.0
GREETING_S: Final = 15.0  # how long a new watchdog waits for its agent
IDLE_LOOK_S: Final = 2.0  # without a connected agent: interval between checks whether it is still running
MESSAGE_BYTES_MAX: Final = 64 * 1024
PEERS_MAX: Final = 8
_CREDENTIALS: Final = struct.Struct("iII")


Then = Callable[[OSError | None], None]


@dataclass(frozen=True, slots=True)
class _Write:
    """Lines to append. anew: they replace the whole content. then: called with the error; None = they are written."""

    lines: list[dict[str, Any]]
    sync: bool = False
    anew: bool = False
    then: Then | None = None


class Disk:
    """Writes lines in a thread of its own, so that a disk that hangs does not block the watchdog."""

    def __init__(self, file: StateFile, wake: Callable[[], None]) -> None:
        """Start the thread. wake: called when `done` has callbacks, which the main thread has to call."""
        self._file = file
        self._wake = wake
        self._due: queue.SimpleQueue[_Write | None] = queue.SimpleQueue()
        self.done: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def write(self, lines: list[dict[str, Any]], *, sync: bool = False, then: Then | None = None) -> None:
        """Append lines."""
        self._due.put(_Write(lines, sync, then=then))

    def write_anew(self, lines: list[dict[str, Any]]) -> None:
        """Replace all lines by these."""
        self._due.put(_Write(lines, anew=True))

    def close(self) -> None:
        """Write the pending lines, within a second."""
        self._due.put(None)
        self._thread.join(KILL_S)

    def _run(self) -> None:
        items: list[_Write | None] = []
        while None not in items:
            items = [self._due.get()]
            while not self._due.empty():  # one sync for all pending lines
                items.append(self._due.get())
            for anew, group in itertools.groupby(
                (write for write in items if write is not None), lambda write: write.anew
            ):
                self._carry_out(list(group), anew=anew)

    def _carry_out(self, batch: list[_Write], *, anew: bool) -> None:
        failed = None
        try:
            if anew:
                self._file.write_anew(batch[-1].lines)
            else:
                lines = [line for write in batch for line in write.lines]
                self._file.write(lines, sync=any(write.sync for write in batch))
        except OSError as error:
            failed = error
        for write in batch:
            if write.then is not None:
                self.done.put(partial(write.then, failed))
        if not self.done.empty():
            self._wake()


class Peer:
    """One connection. process: (pid, start ticks) of the process at the other end."""

    def __init__(self, sock: socket.socket, process: tuple[int, int]) -> None:
        self.sock = sock
        self.process = process
        self.rest = b""

    def send(self, message: dict[str, Any]) -> None:
        """Send a message, or drop it if the socket is full: a peer that does not read gets no more messages."""
        with contextlib.suppress(OSError):
            self.sock.send(json.dumps(message).encode() + b"\n", socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)


class Watchdog:
    """The watchdog of one data directory."""

    def __init__(self, directory: Path, listener: socket.socket) -> None:
        """Load the state. Raises OSError if it cannot be read or written."""
        self._listener = listener
        self._wake_fd, self._wake_write = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        file = StateFile(directory, boot_id())
        self._watched = file.watched
        self._disk = Disk(file, self._wake)
        self._ends = Ends(self._wake)
        self._peers: dict[int, Peer] = {}
        self._agent: Peer | None = None
        self._process: tuple[int, int] | None = None  # the agent's, until it sends bye or is seen ended
        self._over_sent_s: float | None = None  # time of the event "over"; None = not since the agent last replied
        self._agent_replied = False
        self._marking_until_s: float | None = None
        self._marking: list[tuple[Guard, float]] = []  # with the time of each one's SIGKILL
        self._idle_since_s = boottime_s()
        self._greeted = False
        self._lines = 0
        self._superseded = False
        fenced = [guard for guard in self._watched.guards.values() if guard.name in self._watched.fenced]
        # Fenced by the previous watchdog, which was killed. Their grace is over, and they may have been sent a signal.
        self._ends.begin([(guard, NEVER) for guard in fenced], signaled=[guard.name for guard in fenced])

    def run(self) -> None:
        """Run until there is no agent and nothing left to end."""
        while not (self._superseded or (self._agent is None and self._is_idle())):
            self._poll(self._wait_s())
            while not self._disk.done.empty():
                self._disk.done.get()()
            self._record_unsignaled()
            self._enforce(boottime_s())
        self._disk.close()

    # -- messages ------------------------------------------------------------------------------------------------------

    def _wake(self) -> None:
        with contextlib.suppress(BlockingIOError):  # it is awake already
            os.write(self._wake_write, b"\0")

    def _wait_s(self) -> float:
        now_s = boottime_s()
        ends = [self._watched.next_due_s() - now_s]
        if ends[0] <= 0:  # waiting for the agent's reply
            ends = [0.02]
        if self._marking_until_s is not None:
            ends.append(self._marking_until_s - now_s)
        if self._agent is None:
            ends.append(IDLE_LOOK_S)
        return min(60.0, max(0.0, min(ends)))  # CLOCK_BOOTTIME continues while the host sleeps; poll's clock does not

    def _poll(self, wait_s: float) -> None:
        poll = select.poll()
        for fd in (self._listener.fileno(), self._wake_fd, *self._peers):
            poll.register(fd, select.POLLIN)
        for fd, _ in poll.poll(wait_s * 1000):
            if fd == self._wake_fd:
                os.read(fd, 4096)
            elif fd == self._listener.fileno():
                self._accept()
            elif fd in self._peers:
                self._receive(self._peers[fd])

    def _accept(self) -> None:
        sock, _ = self._listener.accept()
        pid, uid, _gid = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        ticks = start_ticks(pid)
        if uid not in (0, os.geteuid()) or ticks is None or len(self._peers) >= PEERS_MAX:
            sock.close()
            return
        sock.setblocking(False)
        self._peers[sock.fileno()] = Peer(sock, (pid, ticks))

    def _receive(self, peer: Peer) -> None:
        try:
            data = peer.sock.recv(MESSAGE_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        *lines, peer.rest = (peer.rest + data).split(b"\n")
        if not data or len(peer.rest) > MESSAGE_BYTES_MAX:
            self._hang_up(peer)
        for line in lines:
            try:
                message = json.loads(line)
                self._take(peer, message)
            except (ValueError, KeyError, TypeError, AttributeError) as error:
                peer.send({"ok": False, "why": f"{type(error).__name__}: {error}"})
                self._hang_up(peer)
                return

    def _hang_up(self, peer: Peer) -> None:
        self._peers.pop(peer.sock.fileno(), None)
        peer.sock.close()
        if peer is self._agent:
            self._agent = None
            self._idle_since_s = boottime_s()

    def _take(self, peer: Peer, message: dict[str, Any]) -> None:
        number = message.get("n")
        do = message["do"]
        if do == "hello":
            self._hello(peer, number)
        elif peer is not self._agent:
            peer.send({"n": number, "ok": False, "why": "say hello first; another agent may have, since"})
        elif do == "here":
            self._agent_replied = True
        elif do == "look":
            peer.send({"n": number, "ok": True, "stopped": self._stopped(message.get("name", ""))})
        elif do == "bye":
            self._process = None
        elif do == "retire":
            self._superseded = True
        elif do == "guard":
            self._guard(peer, number, message)
        else:
            self._watched.take(message)
            if do == "release":
                self._ends.release(message["name"])
            line = {name: value for name, value in message.items() if name != "n"}
            if do == "bind":  # must be durable: a later watchdog would otherwise assume a lease without end
                self._keep([line], sync=True, then=lambda error: peer.send({"n": number, **_kept(error)}))
            else:
                self._keep([line])
                peer.send({"n": number, "ok": True})

    def _stopped(self, name: str) -> bool | None:
        """Return whether an attempt was sent a signal, or may have been; None = not known yet."""
        self._record_unsignaled()
        if name not in self._watched.fenced or name in self._watched.unsignaled:
            return False
        known = name not in self._watched.guards or self._ends.signaled(name) or self._ends.ended(name)
        return True if known else None

    def _record_unsignaled(self) -> None:
        while not self._ends.unsignaled.empty():
            name = self._ends.unsignaled.get()
            self._watched.mark_unsignaled(name)
            self._keep([{"do": "spare", "name": name}])

    def _keep(self, lines: list[dict[str, Any]], *, sync: bool = False, then: Then | None = None) -> None:
        self._disk.write(lines, sync=sync, then=then)
        self._lines += len(lines)
        if self._lines > LINES_MAX + len(self._watched.guards):
            self._lines = 0
            self._disk.write_anew(list(self._watched.lines()))

    def _hello(self, peer: Peer, number: object) -> None:
        before, self._agent, self._process = self._agent, peer, peer.process
        if before is not None and before is not peer:
            self._hang_up(before)
            self._agent = peer
        self._over_sent_s = None
        self._agent_replied = False
        self._greeted = True
        watched = self._watched
        state = {"guards": list(watched.guards), "fenced": watched.fenced, "version": VERSION, "pid": os.getpid()}
        state["agent_killed_ms"] = watched.agent_killed_ms
        peer.send({"n": number, "ok": True, "until_s": watched.until_s, "epoch": watched.epoch, **state})
        if watched.agent_killed_ms:
            self._record_kill(0)

    def _guard(self, peer: Peer, number: object, message: dict[str, Any]) -> None:
        guard = Guard(message["name"], message["epoch"], message["waits"], message["end"])
        runs = bool(message.get("runs"))
        why = problem_of(guard.end) or self._watched.may_guard(guard, boottime_s(), runs=runs)
        if why:
            peer.send({"n": number, "ok": False, "why": why})
            return
        self._watched.guard(guard)  # at once, so that the attempt is guarded while the line is being written

        def kept(error: OSError | None) -> None:
            if error is not None and not runs:
                self._watched.release(guard.name)
            response = _kept(error)
            peer.send({"n": number, **response, "ok": runs or response["ok"]})

        line = {"do": "guard", "name": guard.name, "epoch": guard.epoch, "waits": guard.waits, "end": guard.end}
        self._keep([line], then=kept)  # no sync: only a watchdog of this boot uses the line (`StateFile`)

    # -- enforcement ---------------------------------------------------------------------------------------------------

    def _enforce(self, now_s: float) -> None:
        if self._marking_until_s is not None:
            if now_s >= self._marking_until_s:
                self._marked(self._marking)
            return
        due = self._watched.due(now_s)
        if not due:
            self._over_sent_s = None
            self._agent_replied = False
        elif self._agent_is_settled(now_s):
            self._mark(due, now_s)

    def _agent_is_settled(self, now_s: float) -> bool:
        """Return whether the agent replies or is dead. A stuck agent is killed, as it could resume its work later."""
        if self._agent_replied or not self._agent_runs():
            return True
        if self._over_sent_s is None:
            self._over_sent_s = now_s
            if self._agent is not None:
                self._agent.send({"event": "over"})
            return False
        if now_s - self._over_sent_s < min(REPLY_S, self._watched.stop_s / 3):
            return False
        assert self._process is not None
        if not self._watched.agent_killed_ms:
            self._record_kill(time.time_ns() // 10**6)
        return send(*self._process, signal.SIGKILL, KILL_S)

    def _record_kill(self, at_ms: int) -> None:
        """Record when the agent was killed, for the log of the next one. 0: the next one knows."""
        self._watched.agent_killed_ms = at_ms
        self._keep([{"do": "kill", "at_ms": at_ms}])

    def _agent_runs(self) -> bool:
        if self._process is not None and start_ticks(self._process[0]) != self._process[1]:
            self._process = None
        return self._process is not None

    def _mark(self, due: list[Guard], now_s: float) -> None:
        at_ms = time.time_ns() // 10**6
        for guard in due:
            self._watched.fence(guard.name, at_ms)
            if self._agent is not None:
                self._agent.send({"event": "fenced", "name": guard.name, "at_ms": at_ms})
        marking = [(guard, self._watched.until(guard.epoch) + self._watched.stop_s) for guard in due]
        self._marking = marking
        self._marking_until_s = now_s + MARK_S
        lines = [{"do": "fence", "name": guard.name, "at_ms": at_ms} for guard in due]
        self._keep(lines, sync=True, then=lambda _error: self._marked(marking))

    def _marked(self, marking: list[tuple[Guard, float]]) -> None:
        """Begin to end the attempts, which are recorded as fenced or have waited `MARK_S` for that."""
        if self._marking is marking:
            self._marking = []
            self._marking_until_s = None
            # A running agent stops its work as well. For local work, the supervisor records whether a stop reached it.
            signaled = (
                [guard.name for guard, _ in marking if guard.end["kind"] != "process"] if self._agent_runs() else ()
            )
            self._ends.begin(marking, signaled)

    # -- its own end ---------------------------------------------------------------------------------------------------

    def _is_idle(self) -> bool:
        """Return whether, without an agent, nothing is being ended and nothing will ever have to be."""
        watched = self._watched
        greeted = self._greeted or boottime_s() - self._idle_since_s > GREETING_S
        ended = all(self._ends.ended(name) for name in watched.guards if name in watched.fenced)
        done = ended and self._ends.unsignaled.empty()  # in this order: a name is added there before its end is visible
        return greeted and done and watched.next_due_s() == FOREVER and not self._agent_runs()


def _kept(error: OSError | None) -> dict[str, Any]:
    """Return the response for lines that had to be stored. full: a retry may succeed once the disk has space."""
    if error is None:
        return {"ok": True, "why": ""}
    why = f"what the watchdog has to keep cannot be written: {error}"
    return {"ok": False, "why": why, "full": error.errno in NO_SPACE}


def holder(directory: Path) -> tuple[int, int] | None:
    """Return (pid, start ticks) of the running watchdog of that data directory.

    None if there is none, or if it has just taken the lock and not written its pid yet. Raises OSError.
    """
    try:
        pid, ticks, boot = (directory / LOCK).read_text(encoding="ascii").split()
        process = int(pid), int(ticks)
    except FileNotFoundError, ValueError:  # there was none yet, or it was killed or is slow while writing this
        return None
    return process if boot == boot_id() and start_ticks(process[0]) == process[1] else None


def _lock(directory: Path) -> int | None:
    """Take the lock that only one watchdog can hold. Returns None if another one keeps it."""
    fd = os.open(directory / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    until_s = boottime_s() + LOCK_S
    while True:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if boottime_s() >= until_s:
                return None
            time.sleep(0.02)
        else:
            os.ftruncate(fd, 0)
            os.pwrite(fd, f"{os.getpid()} {start_ticks(os.getpid())} {boot_id()}\n".encode(), 0)
            return fd


def _listen() -> socket.socket:
    """Listen on a path relative to the working directory, because a socket's path has at most 108 bytes."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    Path(SOCKET).unlink(missing_ok=True)
    os.umask(0o177)
    listener.bind(SOCKET)
    os.umask(0o077)
    listener.listen(PEERS_MAX)
    return listener


def main(directory: Path) -> int:
    """Run the watchdog of that data directory. Returns an exit code: 0, or 75 if there already is one."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # such a signal is meant for its agent
    os.chdir(directory)
    if _lock(directory) is None:
        return 75
    with contextlib.suppress(OSError):  # needs privileges
        Path("/proc/self/oom_score_adj").write_text("-1000", encoding="ascii")
    watchdog = Watchdog(directory, _listen())
    with contextlib.suppress(BrokenPipeError):  # the agent has died meanwhile, so only this process can end its work
        os.write(1, READY)
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, 1)
    gc.freeze()
    watchdog.run()
    return 0


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: watchdog.py DIRECTORY, an agent's data directory")
    if os.fork() > 0:
        os._exit(0)  # the caller need not wait for the child
    _directory = Path(sys.argv[1]).absolute()
    try:
        sys.exit(main(_directory))
    except Exception:
        with contextlib.suppress(OSError):
            (_directory / ERROR).write_text(traceback.format_exc(), encoding="utf-8")
        raise

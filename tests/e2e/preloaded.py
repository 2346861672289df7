"""Starts agents from a process that has loaded their modules.

Half of an agent's start is the loading of modules, and the tests start hundreds of agents. Each is forked from one
process that has done it once. Its arguments, environment, folder and output are its own, as after `exec`.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any, cast

from executors.pidfd import open_pidfd

PROGRAM = [sys.executable, "-m", "agent.cli.main"]  # what `start` can take the place of


class Forked:
    """An agent that was forked: the part of `subprocess.Popen` that tests use."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self.ended = threading.Event()

    def poll(self) -> int | None:
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if not self.ended.wait(timeout):
            raise subprocess.TimeoutExpired("agent", timeout or 0)
        assert self.returncode is not None
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.returncode is None:
            with contextlib.suppress(ProcessLookupError):  # it has ended, and its exit code is on its way
                os.kill(self.pid, number)


class Nursery:
    """The process that forks agents, and what it tells of their ends."""

    def __init__(self, libraries: str) -> None:
        """libraries: its LD_PRELOAD, which a fork cannot change."""
        self._ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.e2e.preloaded", str(theirs.fileno())],
            pass_fds=[theirs.fileno()],
            cwd=Path(__file__).parents[2],
            env={**os.environ, "LD_PRELOAD": libraries},
        )
        theirs.close()
        self._agents: dict[int, Forked] = {}
        self._born: list[Forked] = []  # they may have ended already
        self._changed = threading.Condition()
        threading.Thread(target=self._listen, daemon=True).start()

    def start(self, arguments: Sequence[str], streams: list[int], env: Mapping[str, str], cwd: Path) -> Forked:
        """Start an agent. One thread at a time. streams: its output, and for a guardian also its input."""
        order = json.dumps([list(arguments), dict(env), str(cwd)]).encode()
        with self._changed:
            socket.send_fds(self._ours, [order], streams)
            assert self._changed.wait_for(lambda: self._born, 200), "no agent was forked"
            return self._born.pop()

    def _listen(self) -> None:
        while told := self._ours.recv(100):
            what, pid, code = told.decode().split()
            with self._changed:
                if what == "born":
                    self._agents[int(pid)] = Forked(int(pid))
                    self._born.append(self._agents[int(pid)])
                else:
                    agent = self._agents.pop(int(pid))
                    agent.returncode = int(code)
                    agent.ended.set()
                self._changed.notify_all()


nursery_for = functools.cache(Nursery)


def start(arguments: Sequence[str], out: IO[bytes], env: Mapping[str, str], cwd: Path) -> Forked:
    """Start `prime` with these arguments."""
    return nursery_for(env.get("LD_PRELOAD", "")).start(arguments, [out.fileno()], env, cwd)


# -- in the process that forks -----------------------------------------------------------------------------------------


def _prepare() -> None:
    """Do once what is the same at each start of an agent."""
    import encodings.idna  # noqa: F401

    import agent.cli.commands.agent
    import agent.cli.main
    import agent.daemon.installation
    import agent.daemon.main
    import agent.days.parts
    import agent.project.checks.task_inputs  # noqa: F401
    from agent.api.app import _late_routing, _startup_routing
    from agent.api.server.console import console_files
    from agent.api.task_callback import build_callback_app
    from agent.executor_registry import known_executors
    from agent.plugins import shipped
    from executors.local import programs

    console_files()
    known_executors()["process"].load()
    programs.archive()
    shipped()
    build_callback_app(cast("Any", None))
    _startup_routing()
    _late_routing()


def _serve(orders: socket.socket) -> None:
    import gc

    _prepare()
    gc.freeze()
    agents: dict[int, int] = {}  # their process numbers, by a descriptor that is readable after their end
    while True:
        for ready in select.select([orders.fileno(), *agents], [], [])[0]:
            if ready in agents:
                pid, status = os.waitpid(agents.pop(ready), 0)
                os.close(ready)
                orders.send(f"ended {pid} {os.waitstatus_to_exitcode(status)}".encode())
                continue
            data, streams, _flags, _address = socket.recv_fds(orders, 1_000_000, 2)
            if not data:  # the tests have ended
                return
            pid = os.fork()
            if not pid:
                for descriptor in agents:
                    os.close(descriptor)
                _become(orders, streams, *json.loads(data))
            for stream in streams:
                os.close(stream)
            agents[open_pidfd(pid)] = pid
            orders.send(f"born {pid} 0".encode())


def _become(orders: socket.socket, streams: list[int], arguments: list[str], env: dict[str, str], cwd: str) -> Any:
    """Run the program, and never return."""
    code = 1
    out, *inputs = streams
    try:
        orders.close()
        os.dup2(out, 1)
        os.dup2(out, 2)
        os.close(out)
        os.chdir(cwd)
        os.environ.clear()
        os.environ.update(env)
        if more := [one for one in env.get("PYTHONPATH", "").split(":") if one and one not in sys.path]:
            from agent.executor_registry import known_executors

            sys.path[1:1] = more
            known_executors.cache_clear()
        time.tzset()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        if inputs:
            from agent.testing.guardian import guard

            os.setsid()
            os.dup2(inputs[0], 0)
            os.close(inputs[0])
            sys.stdin = os.fdopen(0, closefd=False)
            sys.exit(guard(Path(arguments[0]), arguments[1:]))
        sys.argv = ["prime", *arguments]
        from agent.cli.main import main

        main()
        code = 0
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else int(end.code is not None)
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))

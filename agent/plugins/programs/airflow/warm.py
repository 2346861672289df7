"""The fork server of DAGs. It imports Airflow and no code of the project. Each copy is the stand-in of one attempt."""

from __future__ import annotations

import gc
import json
import os
import shutil
import signal
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from .. import environment, fork_server
from ..reporting import Failure, warn
from . import child, home, stand_in, start, version2, version3
from .attempt import Attempt
from .task_process import import_modules


class _Forked:
    """A `stand_in.Child` that is a fork of this process."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._lock = threading.Lock()
        self._code: int | None = None

    def wait(self) -> int:
        with self._lock:
            if self._code is None:
                self._code = os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
            return self._code

    def send_signal(self, number: int, /) -> None:
        if self._code is None:
            with suppress(ProcessLookupError):
                os.kill(self._pid, number)


class _Server:
    """This process, after it has imported Airflow."""

    def __init__(self, major: int) -> None:
        self._major = major
        self.imported = fork_server.Import(self._load)
        self._handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}

    def _load(self) -> None:
        import_modules("encodings.idna prime._client")  # for the stand-in
        home.installed_version()
        (version2 if self._major == 2 else version3).warm_up()

    def run_attempt(self) -> int:
        """In a copy, run the attempt and return its exit code."""
        try:
            attempt = Attempt()
            if (code := start.without_airflow(attempt)) is not None:
                return code
            folder = Path(os.environ["JOB_DIR"], start.WARM_HOME)
            folder.mkdir(mode=0o700)
            try:
                return stand_in.run_in(folder, attempt, self._start_child, self.imported.move)
            finally:
                shutil.rmtree(folder, ignore_errors=True)
        except Failure as failure:
            return failure.report()

    def _start_child(self, order: Path, variables: Mapping[str, str], channel: int, terminal: int) -> stand_in.Child:
        """Start the process of a task as a fork, unless its own import of Airflow could give another result."""
        if name := self.imported.outdated_by(variables):
            why = f"the import of Airflow reads {name}, which is different for this task"
            self.imported.report(why)
            warn(f"cold start: {why}")
            return stand_in.start_cold(order, variables, channel, terminal)
        self.imported.report("")
        gc.freeze()  # garbage of the stand-in must not close a descriptor whose number the child has used again
        if (pid := os.fork()) == 0:
            fork_server.run_and_exit(partial(self._run_child, order, variables, channel, terminal), tidy=True)
        return _Forked(pid)

    def _run_child(self, order: Path, variables: Mapping[str, str], channel: int, terminal: int) -> None:
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        os.dup2(channel, 0)
        for fd in {*map(int, os.listdir("/proc/self/fd"))} - {0, 1, 2, terminal}:  # noqa: PTH208  names, not paths
            with suppress(OSError):  # that of the listing
                os.close(fd)
        fork_server.set_variables({**variables, **self.imported.moved(self.imported.changed)})
        self.imported.seed()
        if self._major == 2:
            version2.use_own_file()
        child.run(order, is_warm=True)


def main() -> None:
    """Import Airflow and serve. `start.py` has set the variables of a task's process, and passes their old values."""
    gc.disable()
    major, folders, before, warnings = json.loads(os.environ.pop(fork_server.VARIABLE))
    plain = {name: value for name, value in {**os.environ, **before}.items() if value is not None}
    fork_server.MOUNTED.extend(f"{folder}/" for folder in folders)
    server = _Server(major)
    own = server.imported.serve()
    fork_server.set_variables({**server.imported.moved(plain), **own})
    environment.enter_inputs()
    sys.stderr.write(warnings)
    gc.enable()
    fork_server.run_and_exit(server.run_attempt, tidy=False)

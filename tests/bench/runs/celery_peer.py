"""Celery with Redis, set up so that an accepted task survives a crash, as a run in prime does."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from tests.bench.runs.system import Missing, System
from tests.e2e.ports import free_ports
from tests.framework.packages import install

ROOT: Final = Path(__file__).parents[3]
READY_S: Final = 30.0


class Tasks:
    """The client."""

    def __init__(self, system: Celery, task: Any) -> None:
        self._system, self._task = system, task

    def submit(self, job: str, key: str) -> Any:
        """See `system.Client`."""
        return self._task.apply_async((self._system.commands[job],), task_id=key)

    def wait(self, run: Any) -> None:
        """See `system.Client`."""
        assert run.get(timeout=120) == 0


class Celery(System):
    """One worker with a process for each processor."""

    name = "Celery"
    how = "Redis, appendfsync always; acks_late; prefork"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._started: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        """See `System`."""
        if find_spec("celery") is None:
            raise Missing("Celery is not installed: pip install '.[bench]'")
        if shutil.which("redis-server") is None and not install("redis-server"):
            raise Missing("Redis is not installed: apt-get install redis-server")
        (port,) = free_ports(1)
        stored = ["--dir", str(self.folder), "--appendonly", "yes", "--appendfsync", "always"]
        self._spawn(["redis-server", "--bind", "127.0.0.1", "--port", str(port), *stored])
        os.environ["BENCH_REDIS"] = f"redis://127.0.0.1:{port}/0"
        from tests.bench.runs.celery_tasks import app, run_command

        app.connection().ensure_connection(max_retries=10, interval_start=0.1)
        options = ["--loglevel", "WARNING", "--concurrency", str(os.cpu_count())]
        self._spawn([sys.executable, "-m", "celery", "-A", "tests.bench.runs.celery_tasks", "worker", *options])
        until_s = time.monotonic() + READY_S
        while not app.control.ping(timeout=0.5):
            if time.monotonic() > until_s:
                raise TimeoutError(f"the worker does not respond; see {self.folder / 'log'}")
        self._task = run_command

    def _spawn(self, command: list[str]) -> None:
        with (self.folder / "log").open("ab") as log:
            self._started.append(subprocess.Popen(command, stdout=log, stderr=log, cwd=ROOT))

    def stop(self) -> None:
        """See `System`."""
        for process in reversed(self._started):  # the worker before its broker
            process.terminate()
            process.wait(READY_S)

    def client(self) -> Tasks:
        """See `System`."""
        return Tasks(self, self._task)

    def servers(self) -> list[int]:
        """See `System`."""
        return [process.pid for process in self._started]

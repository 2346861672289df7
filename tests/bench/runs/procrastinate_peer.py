"""procrastinate: a queue in PostgreSQL, with the defaults of both."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from tests.bench.runs.system import Missing, System
from tests.framework.postgresql import NoDatabase, own_server

ROOT: Final = Path(__file__).parents[3]
POLL_S: Final = 0.02
APP: Final = "tests.bench.runs.procrastinate_tasks.app"


class Jobs:
    """The client."""

    def __init__(self, system: Procrastinate, app: Any) -> None:
        import psycopg

        self._system, self._app = system, app
        self._database = psycopg.connect(system.url, autocommit=True)

    def submit(self, job: str, key: str) -> int:
        """See `system.Client`."""
        job_id: int = self._app.configure_task("run_command", queueing_lock=key).defer(
            command=self._system.commands[job]
        )
        return job_id

    def wait(self, run: int) -> None:
        """See `system.Client`."""
        while True:
            row = self._database.execute("SELECT status FROM procrastinate_jobs WHERE id = %s", (run,)).fetchone()
            assert row is not None
            if row[0] not in ("todo", "doing"):
                assert row[0] == "succeeded", row
                return
            time.sleep(POLL_S)


class Procrastinate(System):
    """One worker that runs up to eight commands at once, as an agent does here."""

    name = "procrastinate"
    how = "PostgreSQL, fsync; concurrency 8"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.url = ""
        self._database = ExitStack()
        self._worker: subprocess.Popen[bytes] | None = None
        self._postgresql = 0

    def start(self) -> None:
        """See `System`."""
        if find_spec("procrastinate") is None:
            raise Missing("procrastinate is not installed: pip install '.[bench]'")
        try:
            server = self._database.enter_context(own_server(fsync=True))
        except NoDatabase as error:
            raise Missing(str(error)) from error
        self.url, self._postgresql = server.url, server.pid
        os.environ["BENCH_DATABASE"] = self.url
        command = [sys.executable, "-m", "procrastinate", "--app", APP]
        subprocess.run([*command, "schema", "--apply"], check=True, cwd=ROOT, capture_output=True)
        with (self.folder / "log").open("ab") as log:
            self._worker = subprocess.Popen(
                [*command, "worker", "--concurrency", "8"], stdout=log, stderr=log, cwd=ROOT
            )
        from procrastinate import App, SyncPsycopgConnector

        self._app = App(connector=SyncPsycopgConnector(conninfo=self.url))
        self._database.enter_context(self._app.open())

    def stop(self) -> None:
        """See `System`."""
        if self._worker is not None:
            self._worker.terminate()
            self._worker.wait(30)
        self._database.close()

    def client(self) -> Jobs:
        """See `System`."""
        return Jobs(self, self._app)

    def servers(self) -> list[int]:
        """See `System`."""
        assert self._worker is not None
        return [self._postgresql, self._worker.pid]

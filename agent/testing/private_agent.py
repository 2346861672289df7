"""An agent for the tests of one command, in a folder of its own."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Final

from agent.client.client import Client, ClientError, Unreachable
from agent.config.settings import SHORT_LEASE_S
from agent.config.task_environment import for_development, shared_python_cache
from agent.testing.guardian import AGENT_FILE, DONE, KEEP, LOG_FILE, PLAIN
from agent.util.files import remove_tree
from agent.util.python import python_command

START_S: Final = 60.0
SLOTS_PER_CORE: Final = 16  # tests get a quarter of them, and so as many as other work gets elsewhere
LOOK_S: Final = 0.02
ANSWER_S: Final = 5.0
_LOG_LINES: Final = 10  # shown if the agent does not start


class PrivateAgent:
    """Starts an agent at once. `url` waits until it is ready.

    At the end of the context, or if this process dies, a guardian ends everything and deletes the folder.
    """

    def __init__(self, executors: Collection[str], fallback: str = "", *, plain: bool = False) -> None:
        """Start the agent without waiting for it.

        Args:
            executors: those that the tests need.
            fallback: pairs such as `docker=process`, for executors that are not available.
            plain: whether it runs in plain mode.
        """
        self.folder = Path(tempfile.mkdtemp(prefix="prime-test-"))
        command = python_command("agent.cli.main", "agent", "start", "--data-dir", str(self.folder / "agent"))
        command += ["--http", "127.0.0.1:0", "--bind", "127.0.0.1:0", "--config", "", "--tests"]
        command += ["--executors", ",".join(executors), "--slots", str(SLOTS_PER_CORE * (os.cpu_count() or 1))]
        command += ["--task-environment", ",".join(for_development(os.environ))]
        command += ["--python-cache", shared_python_cache(os.environ), "--lease-ttl", f"{SHORT_LEASE_S}s"]
        command += ["--task-nice", "0"]  # tests must not wait for the other programs of a busy machine
        command += ["--fallback", fallback] if fallback else []
        command += [PLAIN] if plain else []
        guardian = python_command("agent.testing.guardian", str(self.folder), *command)
        # Settings in the environment are for other agents: they may name a cluster and its database.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PRIME_")}
        with (self.folder / LOG_FILE).open("ab") as log:  # for the errors of a guardian that cannot start
            self._guardian = subprocess.Popen(
                guardian,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=log,
                start_new_session=True,  # Ctrl-C is for the command, which then ends the tests
            )
        self._url = ""
        self.keeps = False

    @property
    def url(self) -> str:
        """The address of the agent, once it is ready. Raises Unreachable if it does not start."""
        until_s = time.monotonic() + START_S
        file = self.folder / AGENT_FILE
        client = None
        while not self._url:
            if self._guardian.poll() is not None or time.monotonic() > until_s:
                lines = (self.folder / LOG_FILE).read_text(errors="replace").splitlines()[-_LOG_LINES:]
                raise Unreachable("the test agent did not start:\n" + "\n".join(lines))
            try:
                client = client or Client([json.loads(file.read_text())["http"]], limit_s=ANSWER_S)
                client.get("/readyz")
                # Tests compare what a task has printed. Only this user reads these logs, and reports hide real secrets.
                client.put("/api/v1/cluster/limits", {"mask_secrets": False})
                [self._url] = client.hosts
            except (OSError, ValueError, ClientError):
                time.sleep(LOOK_S)
        return self._url

    @property
    def pid(self) -> int:
        """The process of the agent."""
        pid: int = json.loads((self.folder / AGENT_FILE).read_text())["pid"]
        return pid

    def __enter__(self) -> PrivateAgent:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Let the guardian end the agent, and wait until nothing is left."""
        assert self._guardian.stdin is not None
        with suppress(BrokenPipeError):  # the agent has ended by itself, and the guardian with it
            self._guardian.stdin.write(KEEP if self.keeps else DONE)
            self._guardian.stdin.flush()
        with suppress(BrokenPipeError):
            self._guardian.stdin.close()
        if self._guardian.wait():
            remove_tree(self.folder)

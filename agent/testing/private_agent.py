"""The agent of a single command, `prime test` or `prime job run --local`, in a temporary folder."""

from __future__ import annotations

import json
import os
import tempfile
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Final

from agent.client.client import Client, ClientError, Unreachable
from agent.config import offered_volumes
from agent.config.settings import SHORT_LEASE_S
from agent.config.task_environment import for_development, shared_python_cache
from agent.jobspec.bundle import DEFAULT_EXECUTOR
from agent.testing.guardian import AGENT_FILE, KEEP, LOG_FILE, PLAIN
from agent.testing.processes import start_module
from agent.util.files import remove_tree

PROCESS: Final = "process"
KUBERNETES: Final = "kubernetes"
START_S: Final = 60.0
LOOK_S: Final = 0.01
ANSWER_S: Final = 5.0
_LOG_LINES: Final = 10  # shown if the agent does not start


def only_executor(executor: str) -> tuple[tuple[str, str], ...]:
    """Return the setting `fallback` by which one executor runs the instances of all others."""
    return tuple((other, executor) for other in sorted({PROCESS, DEFAULT_EXECUTOR, KUBERNETES} - {executor}))


class PrivateAgent:
    """Starts an agent at once. `url` waits until it is ready.

    The agent only executes the runs that it is asked for. It ignores schedules, and sends no notifications. At the end
    of the context, or if this process dies, a guardian ends everything and deletes the folder.
    """

    def __init__(
        self,
        executors: Collection[str],
        fallback: str = "",
        *,
        purpose: str,
        options: Sequence[str] = (),
        passed: Sequence[str] = (),
        plain: bool = False,
    ) -> None:
        """Start the agent without waiting for it.

        Args:
            executors: those that the runs need.
            fallback: pairs such as `docker=process`, for executors that are not available.
            purpose: a word for the folder's name and for errors, such as "test".
            options: more options of `prime agent start`.
            passed: more entries for the `task-environment` setting.
            plain: whether it runs in plain mode.
        """
        self.folder = Path(tempfile.mkdtemp(prefix=f"prime-{purpose}-"))
        self._purpose = purpose
        words = [str(self.folder), "--private", "--data-dir", str(self.folder / "agent"), *options]
        words += ["--http", "127.0.0.1:0", "--bind", "127.0.0.1:0", "--config", ""]
        words += ["--executors", ",".join(executors)]
        words += ["--task-environment", ",".join((*for_development(os.environ), *passed))]
        words += ["--python-cache", shared_python_cache(os.environ), "--lease-ttl", f"{SHORT_LEASE_S}s"]
        words += ["--task-nice", "0"]  # the user waits for these tasks, so other programs must not take precedence
        words += ["--fallback", fallback] if fallback else []
        words += ["--docker-volumes", volumes] if (volumes := os.environ.get(offered_volumes.VARIABLE)) else []
        words += [PLAIN] if plain else []
        # Settings in the environment are for other agents: they may name a cluster and its database.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PRIME_")}
        reading, self._to_guardian = os.pipe()
        with (self.folder / LOG_FILE).open("ab") as log, os.fdopen(reading):
            self._guardian = start_module(
                "agent.testing.guardian", words, environment, stdin=reading, log=log.fileno(), plain=plain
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
                raise Unreachable(f"the {self._purpose} agent did not start:\n" + "\n".join(lines))
            try:
                client = client or Client([json.loads(file.read_text())["http"]], limit_s=ANSWER_S)
                client.get("/readyz")
                [self._url] = client.hosts
            except OSError, ValueError, ClientError:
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
        if self.keeps:
            with suppress(BrokenPipeError):  # the agent has ended by itself, and the guardian with it
                os.write(self._to_guardian, KEEP)
        os.close(self._to_guardian)
        if self._guardian.wait():
            remove_tree(self.folder)

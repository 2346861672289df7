"""What a driver is asked to measure, and the measurement that is the same for all systems. Standard library only."""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

VARIABLE: Final = "BENCH_ORDER"  # has the order of a driver and its children, as JSON
WARM_UP, ROW, PARALLEL = "warm_up", "row", "parallel"  # the pipelines
RESULT: Final = "result.json"
PATIENCE_S: Final = 1200.0


@dataclass(frozen=True, slots=True)
class Order:
    """The pipelines to measure.

    Attributes:
        folder: for all files of the system.
        steps: the size of each pipeline. Only the steps of ROW depend on each other.
        at_once: how many steps may run at a time.
        rounds: how often ROW and PARALLEL run.
        port: a free port of the loopback address.
    """

    folder: str
    steps: dict[str, int]
    at_once: int
    rounds: int
    port: int

    @classmethod
    def given(cls) -> Order:
        """Return the order of this driver."""
        return cls(**json.loads(os.environ[VARIABLE]))

    @property
    def script(self) -> str:
        """The work of a step, for a shell. It appends one byte to a file."""
        return f"echo >> {self.folder}/steps"

    def step(self) -> None:
        """Run the process of one step."""
        subprocess.run(["/bin/sh", "-c", self.script], check=True)

    def measure(self, run: Callable[[str], float]) -> dict[str, float]:
        """Return the median seconds of ROW and PARALLEL. `run` runs one pipeline and returns its seconds."""
        took_s: dict[str, list[float]] = {name: [] for name in self.steps}
        done = Path(self.folder, "steps")
        for name in (WARM_UP, *(ROW, PARALLEL) * self.rounds):
            done.write_bytes(b"")
            took_s[name].append(run(name))
            assert done.stat().st_size == self.steps[name], "each step does its work once"
        return {name: statistics.median(took_s[name]) for name in (ROW, PARALLEL)}

    def report(self, run: Callable[[str], float]) -> None:
        """Measure, and store the result for the process that has started this driver."""
        Path(self.folder, RESULT).write_text(json.dumps(self.measure(run)))


def seconds(work: Callable[[], object]) -> float:
    """Return how long a call takes."""
    begin_s = time.monotonic()
    work()
    return time.monotonic() - begin_s


def request(url: str, body: object = None, token: str = "") -> Any:
    """Send a GET, or a POST if there is a body, and return the decoded response."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=120) as response:
        return json.load(response)


def poll(check: Callable[[], Any], *servers: subprocess.Popen[bytes]) -> Any:
    """Call `check` once a second, and return its first true result. Fails if one of the servers ends."""
    until_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < until_s:
        for server in servers:
            assert server.poll() is None, f"{server.args!r} has ended"
        try:
            if found := check():
                return found
        except urllib.error.HTTPError as error:
            if error.code != 503:  # Prefect's SQLite is locked; its own client also repeats the request
                raise
        except urllib.error.URLError as error:
            if not isinstance(error.reason, ConnectionRefusedError):  # the server is still starting
                raise
        time.sleep(1)
    raise TimeoutError(f"no result within {PATIENCE_S:.0f} s")

"""Airflow, Dagster and Prefect: their environments, and the processes of their drivers."""

from __future__ import annotations

import dataclasses
import json
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.bench.runs.drivers.order import RESULT, VARIABLE, Order
from tests.bench.runs.system import Missing
from tests.framework.postgresql import NoDatabase, own_server

ROOT: Final = Path(__file__).parents[3]
ENVIRONMENTS: Final = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "prime", "peers")


@dataclass(frozen=True, slots=True)
class Orchestrator:
    """One orchestrator with one configuration.

    Attributes:
        peer: its name in `--peers`, and that of its driver.
        how: its configuration.
        stored: what is on disk before the next step begins.
        arguments: of the driver.
    """

    peer: str
    package: str
    version: str
    how: str
    stored: str
    arguments: tuple[str, ...] = ()
    needs_postgresql: bool = False

    @property
    def name(self) -> str:
        """The name of its row."""
        return f"{self.peer.title()} {self.version} ({self.how})"

    def measure(self, order: Order) -> dict[str, float]:
        """Run the driver, and return the seconds of each pipeline. Raises Missing."""
        programs = self.install() / "bin"
        # Only these variables: the user's own settings could name a real installation.
        environment = {
            "DO_NOT_TRACK": "1",
            "HOME": order.folder,
            "LANG": "C.UTF-8",
            "PATH": f"{programs}:{os.defpath}",
            "PYTHONPATH": str(ROOT),
            VARIABLE: json.dumps(dataclasses.asdict(order)),
        }
        command = [programs / "python", "-m", f"tests.bench.runs.drivers.{self.peer}_driver", *self.arguments]
        log = Path(order.folder, "log")
        with ExitStack() as stack:
            if self.needs_postgresql:
                try:
                    environment["BENCH_DATABASE"] = stack.enter_context(own_server(fsync=True)).url
                except NoDatabase as error:
                    raise Missing(str(error)) from error
            out = stack.enter_context(log.open("wb"))
            driver = subprocess.Popen(
                command,
                cwd=order.folder,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                process_group=0,
            )
            try:
                code = driver.wait()
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(driver.pid, signal.SIGKILL)  # with the servers that it has started
                driver.wait()
        if code:
            raise RuntimeError(f"{self.name} failed with exit code {code}:\n{log.read_text()[-5000:]}")
        took_s: dict[str, float] = json.loads(Path(order.folder, RESULT).read_text())
        return took_s

    def install(self) -> Path:
        """Return its environment, which the first call creates."""
        return install(self.peer, self.package, self.version)


def install(peer: str, package: str, version: str) -> Path:
    """Return a virtual environment with a package, which the first call creates. Raises Missing."""
    home = ENVIRONMENTS / f"{peer}-{version}"
    if not (home / ".installed").exists():
        sys.stderr.write(f"installing {package} {version} into {home}\n")
        for words in (
            ("venv", "--clear", "--python", sys.executable, home),
            ("pip", "install", "--python", home, f"{package}=={version}"),
        ):
            done = subprocess.run([sys.executable, "-m", "uv", *words], capture_output=True, text=True, check=False)
            if done.returncode:
                raise Missing(f"uv cannot install it: {done.stderr.strip()}")
        (home / ".installed").touch()
    return home


ORCHESTRATORS: Final = (
    Orchestrator(
        "airflow",
        "apache-airflow[postgres]",
        "3.3.2",
        "LocalExecutor",
        "the request and each step's state, in PostgreSQL",
        needs_postgresql=True,
    ),
    *(
        Orchestrator("dagster", "dagster", "1.13.35", how, "the run and each step's events, in SQLite", (executor,))
        for executor, how in (("multiprocess", "forkserver"), ("in_process", "in_process: one step at a time"))
    ),
    *(
        Orchestrator("prefect", "prefect", "3.9.8", how, f"{stored}, in SQLite without fsync; no step", (start,))
        for start, how, stored in (
            ("deployment", "served deployment", "the request and the flow's state"),
            ("call", "called as a function", "the flow's state"),
        )
    ),
)

"""Real agents of one release, and its command line."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Self

from tests.bench.shop.bench import Bench, Release, note
from tests.bench.shop.usage import cpu_s, memory_mib, tree_cpu_s
from tests.e2e.ports import free_ports

PRIME: Final = (sys.executable, "-P", str(Path(__file__).with_name("probe.py")))
DAY_S: Final = 86_400


class RefusedError(Exception):
    """An agent has responded with an error."""


def until(condition: Callable[[], object], what: str, timeout_s: float = 600, pause_s: float = 0.3) -> None:
    """Wait for a condition."""
    end_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > end_s:
            raise TimeoutError(f"waited {timeout_s:.0f} s for {what}")
        time.sleep(pause_s)


@dataclass(slots=True)
class Cost:
    """What a block has cost an agent."""

    cpu_s: float = 0.0
    tree_cpu_s: float = 0.0  # with the supervisor and the tasks
    stall_ms: float = 0.0  # CPU time of the longest turn of the event loop
    gc_ms: float = 0.0  # of the longest garbage collection


class Agent:
    """An agent with a probe."""

    process: subprocess.Popen[bytes]
    key: str  # of the last request with a body
    token = ""  # for all requests, "" = none

    def __init__(self, site: Site, *options: str) -> None:
        self.site, self.options = site, list(options)
        self.data = site.folder / f"agent{len(site.agents)}"
        self.log = self.data.with_suffix(".log")
        self.port, self.bind = free_ports(1)[0], f"127.0.0.1:{free_ports(1)[0]}"
        site.agents.append(self)

    @property
    def pid(self) -> int:
        """The id of its process."""
        return self.process.pid

    def start(self) -> Self:
        """Start the process."""
        probe = {"SHOP_PROBE": str(self.data.with_suffix(".probe")), "SHOP_SHIFT_S": str(self.site.shift_s)}
        command = [*PRIME, "agent", "start", "--data-dir", str(self.data), "--http", f"127.0.0.1:{self.port}"]
        command += ["--bind", self.bind, "--executors", "process,mock", "--http-rate", "0"]
        command += ["--cluster-key", str(self.site.folder / "key"), *self.options]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, env=self.site.environment | probe, stdout=log, stderr=log)
        self.site.processes.append(self.process)
        return self

    def ready(self) -> Self:
        """Wait until the agent accepts requests."""

        def responds() -> bool:
            assert self.process.poll() is None, f"an agent has ended: {self.log.read_text()[-800:]}"
            with contextlib.suppress(ConnectionError, RefusedError):
                return bool(self.raw("/readyz"))
            return False

        until(responds, "an agent to be ready")
        return self

    def stop(self) -> None:
        """End the process."""
        _end(self.process)

    def raw(self, path: str, body: object = None, method: str | None = None) -> bytes:
        """Send a request and return the body of the response. The method is POST if there is a body."""
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if body is not None:
            self.key = headers["Idempotency-Key"] = uuid.uuid4().hex
            headers["Content-Type"] = "application/json"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=600)) as link:
            link.request(method or ("GET" if body is None else "POST"), path, data, headers)
            response = link.getresponse()
            text = response.read()
        if response.status >= 400:
            raise RefusedError(f"{path}: {response.status} {text[:600]!r}")
        return text

    def api(self, path: str, body: object = None, method: str | None = None) -> Any:
        """Send a request to a path below `/api/v1`, and return the decoded response."""
        return json.loads(self.raw(f"/api/v1{path}", body, method) or "null")

    def metric(self, name: str) -> float:
        """Return the sum of a metric over all its labels."""
        lines = self.raw("/metrics").decode().splitlines()
        return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))

    def probe(self) -> dict[str, float]:
        """Return the probe's counters since the last call."""
        path = self.data.with_suffix(".probe")
        path.unlink(missing_ok=True)
        self.raw("/healthz")  # the turn that sent the last response has ended after this
        self.process.send_signal(signal.SIGUSR2)
        until(path.exists, "the probe", pause_s=0.01)
        return dict(json.loads(path.read_text()))

    @contextlib.contextmanager
    def measured(self, what: str) -> Iterator[Cost]:
        """Measure and report what a block costs this agent. The result is filled in after the block."""
        self.probe()
        cost, before_s, tree_before_s = Cost(), cpu_s(self.pid), tree_cpu_s(self.pid)
        yield cost
        cost.cpu_s, cost.tree_cpu_s = cpu_s(self.pid) - before_s, tree_cpu_s(self.pid) - tree_before_s
        seen = self.probe()
        cost.stall_ms, cost.gc_ms = seen["stall_ms"], seen["gc_ms"]
        figures = {"cpu_s": cost.cpu_s, "stall_ms": round(cost.stall_ms), "gc_ms": round(cost.gc_ms)}
        note(f"{self.site.release.name}: {what}", **figures, memory_mib=memory_mib(self.pid))

    def put_jobs(self, *texts: str) -> None:
        """Apply jobs to the project `p`."""
        specs = [{"path": f"{number}/job.yaml", "yaml": text} for number, text in enumerate(texts)]
        self.api("/projects/p/namespaces/n/jobs", {"specs": specs})

    def submit(self, name: str) -> str:
        """Request a run of a job of the project `p`, and return its id."""
        return str(self.api(f"/projects/p/jobs/{name}/runs", {})["run"]["id"])

    def wait(self, run: str) -> Any:
        """Return a run once it has ended."""
        while (found := self.api(f"/runs/{run}/wait?timeout=30")["run"])["finished_at"] is None:
            pass
        return found

    def burst(self, name: str, runs: int, clients: int = 16) -> None:
        """Run a job of the project `p` many times."""
        with ThreadPoolExecutor(clients) as pool:
            ended = list(pool.map(self.wait, list(pool.map(self.submit, [name] * runs))))
        assert all(run["state"] == "success" for run in ended), ended[0]


class Site:
    """A folder with a project and agents, which end with the `with` block.

    Args:
        bench: the run of the benchmark
        release: what agents and commands run from. Default: this clone
    """

    def __init__(self, bench: Bench, release: Release | None = None) -> None:
        bench.folder.mkdir(parents=True, exist_ok=True)
        self.release = release or bench.current
        self.folder = Path(tempfile.mkdtemp(prefix="site-", dir=bench.folder))
        self.project = self.folder / "project"  # commands run here
        self.agents: list[Agent] = []
        self.processes: list[subprocess.Popen[bytes]] = []
        self.shift_s = 0.0  # of the clocks of agents that start from now on
        self.output = ""  # of the last command
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("PRIME")}
        self.environment |= {"HOME": str(self.folder), "PRIME_CONFIG": "", "NO_COLOR": "1"}
        self.environment |= {"PYTHONPATH": str(self.release.folder), "PYTHONDONTWRITEBYTECODE": ""}

    def __enter__(self) -> Self:
        self.project.mkdir()
        self.cli("cluster", "key", "new", "--out", str(self.folder / "key"))
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """End all agents."""
        while self.processes:
            _end(self.processes.pop())

    def found(self, count: int = 1, *options: str) -> list[Agent]:
        """Start a cluster and return its agents."""
        agents = [Agent(self, *options) for _ in range(count)]
        for agent in agents:
            if count > 1:
                agent.options += ["--join", ",".join(each.bind for each in agents), "--bootstrap-expect", str(count)]
            agent.start()
        return [agent.ready() for agent in agents]

    def now_s(self) -> float:
        """Return the time of the agents."""
        return time.time() + self.shift_s

    def restart_at(self, moment_s: float, *, accept: bool = True) -> None:
        """Start all agents again, with their clocks at this time. accept: confirm the jump, if they distrust one."""
        self.stop()
        self.shift_s = moment_s - time.time()
        for agent in [agent.start() for agent in self.agents]:
            agent.ready()
        if accept and self.release.folder.joinpath("agent/replication/cluster_clock.py").exists():
            self.agents[0].api("/cluster/clock/accept", method="POST")

    def cli(self, *arguments: str, agent: Agent | None = None, codes: tuple[int, ...] = (0, 5)) -> float:
        """Run a command in the project's folder, and return its CPU seconds. Its text is in `output`."""
        command = [*PRIME, *(["--host", f"http://127.0.0.1:{agent.port}"] if agent else []), *arguments]
        with subprocess.Popen(
            command, cwd=self.project, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as process:
            assert process.stdout is not None
            self.output = process.stdout.read()
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        assert process.returncode in codes, f"{arguments}: {self.output[-1500:]}"
        return usage.ru_utime + usage.ru_stime


def _end(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(60)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()

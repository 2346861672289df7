"""The events per second at which one agent, three agents and Prefect's automations work off a backlog."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import urllib3

from tests.bench.runs.drivers.order import poll, request
from tests.bench.runs.orchestrators import ORCHESTRATORS, ROOT
from tests.e2e.cluster import Cluster, run_list
from tests.e2e.ports import free_ports
from tests.e2e.value_jobs import Project
from tests.framework.postgresql import own_server
from tests.framework.waiting import until

EVENTS: Final = 1000
PREFECT_EVENTS: Final = 80
SLOTS: Final = 4  # of each agent, and of Prefect's runner
LIMIT: Final = 10  # times Prefect's rate, at least
PATIENCE_S: Final = 600
PREFECT: Final = next(one for one in ORCHESTRATORS if one.peer == "prefect")
JOBS: Final = """
def messages():
    for batch in Path("@ROOT@").glob("*.ids"):
        for key in batch.read_text().split():
            yield prime.Event(key, {"id": key})
        batch.unlink()


@prime.job(trigger={"watch": {"function": messages, "every": "1s"}}, **KEYS)
def load(event):
    with open("@ROOT@/done", "a") as file:
        print(event["id"], file=file)
"""


class System(NamedTuple):
    """A running system. send: delivers an event for each key. states: counts the job's runs by state."""

    send: Callable[[Sequence[str]], None]
    states: Callable[[], Counter[str]]
    success: str


@contextmanager
def _on_prime(agents: int, root: Path) -> Iterator[System]:
    def send(keys: Sequence[str]) -> None:
        (batch := root / keys[0]).write_text(" ".join(keys))
        batch.rename(batch.with_suffix(".ids"))

    def watcher() -> str:
        return str(project.client.request("projects/p/watchers")["watchers"][0]["run"])

    def states() -> Counter[str]:
        runs = run_list(first)
        runs.pop(watcher())
        return Counter(state for state, _reason in runs.values())

    project, cluster = Project(root, JOBS), Cluster(root, agents)
    first = cluster.members[0]
    project.use(first)
    with ExitStack() as cleanup:
        for member in cluster.members:
            member.options += ("--slots", str(SLOTS))
            member.start(wait=False)
            cleanup.callback(member.leave)
        cleanup.callback(cluster.stop)
        cluster.wait_ready()
        project.apply()
        yield System(send, states, "success")
        run = watcher()
        project("job", "disable", "load", "--reason", "the benchmark has ended")
        first.wait_final(run)


@contextmanager
def _process_group(command: Sequence[object], root: Path, variables: Mapping[str, str]) -> Iterator[subprocess.Popen]:
    with (root / "log").open("ab") as log:
        process = subprocess.Popen(
            list(map(str, command)), cwd=root, env=variables, stdout=log, stderr=log, process_group=0
        )
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextmanager
def _on_prefect(root: Path) -> Iterator[System]:
    def event(key: str) -> dict[str, object]:
        names = {"id": str(uuid.uuid4()), "event": "bench.message", "resource": {"prefect.resource.id": "bench"}}
        return {**names, "occurred": datetime.now(UTC).isoformat(), "payload": {"key": key}}

    def send(keys: Sequence[str]) -> None:
        response = urllib3.request("POST", f"{api}/events", json=list(map(event, keys)), timeout=60)
        assert response.status < 300, response.data

    def states() -> Counter[str]:
        return Counter(run["state_type"] for run in request(f"{api}/flow_runs/filter", {}))

    programs, (port,) = PREFECT.install() / "bin", free_ports(1)
    api = f"http://127.0.0.1:{port}/api"
    variables = {  # only these, because the user's own settings could name a real installation
        "BENCH_DONE": str(root / "done"),
        "DO_NOT_TRACK": "1",
        "HOME": str(root),
        "LANG": "C.UTF-8",
        "PATH": f"{programs}:{os.defpath}",
        "PREFECT_API_URL": api,
        "PREFECT_CLIENT_SERVER_VERSION_CHECK_ENABLED": "false",
        "PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY": "false",
        "PREFECT_LOGGING_LEVEL": "WARNING",
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "PREFECT_SERVER_UI_ENABLED": "false",
        "PYTHONPATH": str(ROOT),
    }
    start = [programs / "prefect", "server", "start", "--host", "127.0.0.1", "--port", port]
    serve = [programs / "python", "-c", f"from tests.bench.events.on_prefect import serve; serve({SLOTS})"]
    with ExitStack() as stack:
        database = stack.enter_context(own_server(fsync=True))
        variables["PREFECT_API_DATABASE_CONNECTION_URL"] = database.url.replace("://", "+asyncpg://")
        server = stack.enter_context(_process_group(start, root, variables))
        poll(lambda: request(f"{api}/health"), server)
        runner = stack.enter_context(_process_group(serve, root, variables))
        poll(lambda: request(f"{api}/automations/filter", {}), server, runner)
        poll(lambda: request(f"{api}/deployments/filter", {})[0]["status"] == "READY", server, runner)
        yield System(send, states, "COMPLETED")


def _rate(start: Callable[[Path], AbstractContextManager[System]], warm_count: int, count: int) -> float:
    """Return the events per second, from their delivery until the last task has done its work."""
    sent: list[str] = []

    def work_off(keys: list[str]) -> float:
        sent.extend(keys)
        began_s = time.monotonic()
        system.send(keys)
        until(lambda: len(done.read_text().split()) >= len(sent), "each event has run", PATIENCE_S)
        took_s = time.monotonic() - began_s
        until(lambda: system.states() == {system.success: len(sent)}, "each event has one successful run")
        assert sorted(done.read_text().split()) == sorted(sent), "events were lost or doubled"
        return took_s

    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name:
        (done := Path(name, "done")).touch()
        with start(Path(name)) as system:
            work_off([f"warm-{number}" for number in range(warm_count)])
            return count / work_off([f"counted-{number}" for number in range(count)])


def event_rate(part: float) -> bool:
    """Print the rate of each system. Return whether both of prime's are within the limit."""
    rates = []
    for name, start, warm_count, count in (
        ("one agent", partial(_on_prime, 1), 40, EVENTS),
        ("three agents", partial(_on_prime, 3), 40, EVENTS),
        (f"Prefect {PREFECT.version}", _on_prefect, 1, PREFECT_EVENTS),
    ):
        size = max(1, round(count * part))
        rates.append(_rate(start, warm_count, size))
        print(f"{name}: {rates[-1]:.2f} events per second; each of {size:,} ran exactly once", flush=True)
    *own_rates, prefect_rate = rates
    return min(own_rates) >= LIMIT * prefect_rate

"""What a released version has stored opens whole: an agent's data directory, and the snapshots of a cluster.

`data.tar.gz` in the folder of a release was made by it (`data.py`). It has the directory of an agent that was stopped
(`one/`), its database and its snapshot, and in `MANIFEST.json` every answer that the HTTP API gave then. The agent that
opens it has the wall clock of that day: nothing is past its retention period. That of 0.1.0 also has
the snapshot of a cluster of three with its key. Since 0.29.0, `assets/` is the directory of an agent that ran DAGs.
"""

from __future__ import annotations

import hashlib
import http.server
import json
import re
import sqlite3
import tarfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import pytest

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.chaos.site import wall_clock
from tests.e2e.ports import free_ports, moved_port
from tests.framework.times import time_at
from tests.framework.waiting import until
from tests.releases import asset_data

FIRST: Final = "0.1.0"
RELEASES: Final = sorted(path.parent.name for path in Path(__file__).parent.glob("*/data.tar.gz"))
FIRST_OPENED_AT: Final = "2026-12-23T22:30:00+00:00"
GATE_PORT: Final = 58899  # where the stored run that still waits asks. Any program can have it, so the tests move it

# What differs from one moment to the next, and sentences, which are no promise.
VARYING: Final = frozenset(
    {
        "address",
        "advice",
        "age_ms",
        "applied_index",
        "clock_ahead",
        "cursor",
        "epoch",
        "http",
        "index",
        "is",
        "lag",
        "leader",
        "level",
        "match",
        "message",
        "messages",
        "meta",
        "next_cursor",
        "role",
        "running",
        "state_since",
        "term",
        "updated_at",
        "used",
        "version",
        "why",
    }
)
RUNNING: Final = re.compile(r"^/api/v1/cluster(/limits)?$")

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover]


@pytest.fixture(params=RELEASES)
def root(tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    """All that the release has left."""
    with tarfile.open(Path(__file__).parent / request.param / "data.tar.gz") as archive:
        archive.extractall(tmp_path)
    return tmp_path


@pytest.fixture(scope="module")
def libraries(tmp_path_factory: pytest.TempPathFactory) -> str:
    """LD_PRELOAD, the same for all agents, so that they are forked from one process."""
    folder = tmp_path_factory.mktemp("libraries")
    clock = wall_clock(folder)
    assert clock is not None, "a C compiler is needed: install gcc"
    return f"{clock}:{moved_port(folder)}"


@pytest.fixture
def gate_port() -> int:
    """The port that takes the place of GATE_PORT."""
    return free_ports(1)[0]


@pytest.fixture
def clock(root: Path, libraries: str, gate_port: int) -> dict[str, str]:
    """The environment of an agent whose wall clock is the release's."""
    opened_at = datetime.fromisoformat(manifest(root).get("opened_at", FIRST_OPENED_AT))
    off_s = int(opened_at.timestamp() - time.time())
    (root / "clock").write_bytes(off_s.to_bytes(8, "little", signed=True))
    return {"LD_PRELOAD": libraries, "CHAOS_CLOCK": str(root / "clock"), "MOVED_PORT": f"{GATE_PORT}:{gate_port}"}


class _Open(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_words: object) -> None:
        pass


@pytest.fixture
def gate(gate_port: int) -> Iterator[None]:
    """Answer the waiting run."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", gate_port), _Open)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()


@pytest.fixture
def agent(root: Path, clock: dict[str, str]) -> Iterator[AgentProcess]:
    """Today's agent on the data directory of then."""
    options = ("--executors", "process", "--database", f"sqlite:///{root}/mirror.db")
    one = AgentProcess(root / "one", *options, environment=clock)
    one.start()
    yield one
    one.leave()


def manifest(root: Path, name: str = "MANIFEST") -> dict:
    """What the release has noted of its data."""
    return json.loads((root / f"{name}.json").read_text())


def fetch(agent: AgentProcess, path: str) -> bytes:
    """The body of a successful answer."""
    with urllib.request.urlopen(agent.url + path, timeout=60) as answer:
        return answer.read()


def wait_for_the_rest(agent: AgentProcess, root: Path) -> None:
    """Return when all that the open gate has let pass has ended, so that no task runs while the agent stops."""
    ids = manifest(root)["ids"]
    agent.wait_final(ids["waiting"])
    if "repair" in ids:
        until(lambda: agent.client().get(f"/api/v1/repairs/{ids['repair']}")["repair"]["finished_at"], "the repair")


def lost(old: object, new: object, at: str = "") -> Iterator[str]:
    """What `old` has and `new` has not. Keys and rows may have been added."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old.keys() - VARYING:
            yield from lost(old[key], new[key], f"{at}.{key}") if key in new else [f"{at}.{key} is gone"]
    elif isinstance(old, list) and isinstance(new, list) and len(old) <= len(new):
        if at == ".plugins":  # they are sorted by name, and a release may ship more
            new = [one for one in new if one["name"] in {known["name"] for known in old}]
        for number, one in enumerate(old):
            yield from lost(one, new[number], f"{at}[{number}]")
    elif old != new:
        yield f"{at}: {old!r} is now {new!r}"


def without_layout(answer: object) -> object:
    """Leave out a job's `yaml`, which only presents its `spec`."""
    is_job = isinstance(answer, dict) and "spec" in answer
    return {key: value for key, value in answer.items() if key != "yaml"} if is_job else answer


def test_every_answer_of_the_release_is_still_given(agent: AgentProcess, root: Path):
    made = manifest(root)
    changed, waiting = {}, [made["ids"][name] for name in ("waiting", "repairing") if name in made["ids"]]
    for path, answer in made["golden"].items():
        if RUNNING.match(path) or any(run_id in path for run_id in waiting):
            continue
        body = fetch(agent, path)
        if "text" in answer:
            changed[path] = [] if hashlib.sha256(body).hexdigest() == answer["text"] else ["another output"]
        else:
            changed[path] = list(lost(without_layout(answer["body"]), json.loads(body)))
    assert {path: found for path, found in changed.items() if found} == {}
    assert len(changed) > 70


def test_a_request_of_then_is_known_and_a_new_run_finds_the_secrets_of_then(agent: AgentProcess, root: Path):
    client = agent.client()
    route = "/api/v1/projects/shop/jobs/sales.daily-orders/runs"
    again = client.post(route, {"scheduled_at": "2026-03-02T02:00:00Z"}, key="compat-1")
    assert (again["run"]["id"], again["duplicate"]) == (manifest(root)["ids"]["success"], True)

    new = client.post(route, {"scheduled_at": "2026-03-05T02:00:00Z"})["run"]["id"]
    assert agent.wait_final(new)["state"] == "success"
    assert b"logged in to warehouse as loader" in agent.output(new, "sql")


def test_the_run_that_the_release_left_waiting_ends_and_the_database_gets_it(
    gate: None, agent: AgentProcess, root: Path
):
    wait_for_the_rest(agent, root)
    waiting = manifest(root)["ids"]["waiting"]
    assert agent.run(waiting)["state"] == "success"
    assert b"ended by a later version" in agent.output(waiting)
    with closing(sqlite3.connect(root / "mirror.db")) as database:
        runs = manifest(root)["runs"].keys()
        until(
            lambda: runs <= {run_id for (run_id,) in database.execute("SELECT run_id FROM prime_runs")},
            "every run of the release in the database",
        )
        assert database.execute("SELECT * FROM prime_gaps").fetchall() == []


@pytest.mark.parametrize("root", ["0.21.0"], indirect=True)
def test_the_repair_that_the_release_left_under_way_gives_each_tick_one_run(
    gate: None, agent: AgentProcess, root: Path
):
    client, repair = agent.client(), manifest(root)["ids"]["repair"]
    wait_for_the_rest(agent, root)
    assert client.get(f"/api/v1/repairs/{repair}")["repair"]["state"] == "success"
    runs = client.get("/api/v1/runs", job="compat.repaired", state="success")["runs"]
    assert sorted(time_at(run, "scheduled_at").day for run in runs) == [3, 4, 5, 6]


@pytest.mark.parametrize("root", ["0.4.0"], indirect=True)
def test_a_retry_runs_the_item_that_failed_in_the_release(agent: AgentProcess, root: Path):
    run_id = manifest(root)["ids"]["items"]
    agent.client().post(f"/api/v1/runs/{run_id}/retry", {})
    run = agent.wait_final(run_id)
    assert run["state"] == "success"
    assert [len(one["attempts"]) for one in run["instances"]] == [1, 1, 2, 1]


@pytest.mark.parametrize("root", ["0.4.0"], indirect=True)
def test_the_ticks_that_the_release_has_replayed_are_the_only_successes_in_the_record(agent: AgentProcess):
    route = "/api/v1/projects/compat/jobs/compat.no-window/record"
    until(lambda: agent.client().get(route)["complete"])
    ranges = [one for one in agent.client().get(route)["ranges"] if one["state"] == "success"]
    assert [(time_at(one, "first"), one["count"]) for one in ranges] == [(datetime(2026, 3, 3, 2, tzinfo=UTC), 4)]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("root", ["0.29.0", "0.30.0"], indirect=True)
def test_a_pending_partition_is_completed_and_its_dag_reads_the_past_events(root: Path, clock: dict[str, str]):
    agent = asset_data.agent_in(root, clock)
    agent.start()
    try:
        asset_data.load(agent, asset_data.LATER_DAYS)
        week = asset_data.RECORDED_DAYS + asset_data.LATER_DAYS
        assert asset_data.read_by_weekly(agent) == {"consumed": week, "past": week}
    finally:
        agent.leave()


@pytest.mark.parametrize("root", [FIRST], indirect=True)
def test_a_snapshot_of_a_released_cluster_makes_a_cluster(root: Path, clock: dict[str, str]):
    restored = root / "restored"
    options = ("--secret-key", root / "three.secret.key", "--assume-stopped")  # others may have its ports now
    answer = prime("cluster", "snapshot", "restore", root / "three.snapshot", "--data-dir", restored, *options)
    assert answer.code == 0, answer.err
    agent = AgentProcess(restored, "--executors", "process", environment=clock)
    agent.start()
    try:
        for run_id, was in manifest(root, "MANIFEST-three")["runs"].items():
            run = agent.run(run_id)
            assert f"{run['project']}/{run['job']} {run['state']} {run['origin']}" == was
        secrets = agent.client().get("/api/v1/projects/shop/secrets")["secrets"]
        assert {one["name"] for one in secrets} == {"NS_ONLY", "WAREHOUSE_PASSWORD"}
    finally:
        agent.leave()

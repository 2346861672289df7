"""`make release-data`: keep what this checkout stores, in tests/releases/VERSION.

Run it on the commit that is released. An agent runs jobs of every kind, is asked every question, and ends. Later
releases open its directory, and that of a second agent, which runs DAGs (`asset_data.py`).
"""

from __future__ import annotations

import hashlib
import json
import shutil
import tarfile
import tempfile
from base64 import b64encode
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from agent import __version__
from agent.client.client import Client
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until
from tests.releases import asset_data

ROOT: Final = Path(__file__).parents[2]
HERE: Final = Path(__file__).parent
GATE_ASKED: Final = timedelta(minutes=20)  # an HTTP dependency is asked every 15 minutes
WAITS: Final = """
version: 3
name: compat.waiting
owner: tests
task: {name: shell, config: {SCRIPT: echo ended by a later version}}
dependencies: [{http: {name: gate, url: "http://127.0.0.1:58899/open"}}]
"""
NO_WINDOW: Final = """
version: 3
name: compat.no-window
owner: tests
schedule: {start_date: "2026-01-01", interval: "0 2 * * *"}
task:
  name: shell
  config:
    SCRIPT: echo "{{ .DSTART }} {{ .DEND }} {{ .EXECUTION_TIME }}"
    lower_name: kept
"""
ITEMS: Final = """
version: 3
name: compat.items
owner: tests
task:
  name: shell
  for_each: {values: [de, fr, it], at_once: 2}
  config:
    SCRIPT: |
      echo '{"rows": 7}' > "$JOB_DIR/out/outputs.json"
      test {{ .item }} != fr || test $PRIME_ATTEMPT != 1
"""
REPAIRED: Final = """
version: 3
name: compat.repaired
owner: tests
schedule: {start_date: "2026-03-01", end_date: "2026-03-07", interval: "0 2 * * *"}
behavior: {needs_ticks: all}
task: {name: shell, window: {size: 1d}, config: {SCRIPT: %s}}
dependencies: [%s]
"""


def main(name: str) -> None:
    """Make the data of the release with that name."""
    (HERE / name).mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        asset_data.record(root)
        agent = AgentProcess(root / "one", "--executors", "process", "--database", f"sqlite:///{root}/mirror.db")
        agent.start()
        try:
            ids = _run_jobs(agent)
            _ask_all(agent.client(), ids, root / "MANIFEST.json")
            _prime(agent, "cluster", "snapshot", "save", str(root / "one.snapshot"), "--history")
        finally:
            agent.leave()
        with tarfile.open(HERE / name / "data.tar.gz", "w:gz") as archive:
            for path in sorted(root.iterdir()):
                if path.suffix != ".log":
                    archive.add(path, path.name, filter=without_sockets)


def without_sockets(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leave out what an agent makes anew, and the log's preallocated file, which holds nothing."""
    omitted = (".sock", "log/spare", "agent.json", "clock.json", "attempts-programs", "attempts-servers")
    return None if member.name.endswith(omitted) else member


def _prime(agent: AgentProcess, *words: str, folder: Path = ROOT, stdin: str | None = None) -> None:
    answer = prime(*words, folder=folder, stdin=stdin, env={"PRIME_HOST": agent.url})
    assert answer.code == 0, f"{words}: {answer.out}{answer.err}"


def _run_jobs(agent: AgentProcess) -> dict[str, str]:
    """Run jobs of every kind. Returns runs, a pipeline and a replay by what they are."""
    client = agent.client()
    _prime(agent, "secret", "set", "WAREHOUSE_PASSWORD", "--project", "shop", stdin="open sesame")
    with tempfile.TemporaryDirectory() as folder:
        examples = shutil.copytree(ROOT / "examples", Path(folder, "examples"))
        settings = examples / "optimus.yaml"
        settings.write_text(settings.read_text().replace("executor: docker", "executor: process"))
        for what in ("plugin", "job"):
            _prime(agent, what, "apply", folder=examples)
    specs = [
        {"path": "compat/waiting/job.yaml", "yaml": WAITS, "assets": {}},
        {"path": "compat/items/job.yaml", "yaml": ITEMS, "assets": {}},
        {
            "path": "compat/no-window/job.yaml",
            "yaml": NO_WINDOW,
            "assets": {"query.sql": b64encode(b"SELECT 1\n").decode()},
        },
    ]
    client.post("/api/v1/projects/compat/namespaces/compat/jobs", {"specs": specs})

    def submit(project: str, job: str, key: str, **more: Any) -> str:
        route = f"/api/v1/projects/{project}/jobs/{job}/runs"
        return str(client.post(route, more, key=key)["run"]["id"])

    march = "2026-03-02T02:00:00Z"
    ids = {
        "success": submit("shop", "sales.daily-orders", "compat-1", scheduled_at=march),
        "failure": submit("shop", "sales.broken-import", "compat-2", scheduled_at=march),
        "preset": submit("shop", "sales.weekly-report", "compat-3", scheduled_at=march),
        "no-window": submit("compat", "compat.no-window", "compat-4", scheduled_at=march),
        "items": submit("compat", "compat.items", "compat-7", scheduled_at=march),
    }
    for run_id in ids.values():
        agent.wait_final(run_id, 120)
    ids["replay"] = _replay(client, "compat.no-window", "compat-5")
    ids["repair"], ids["repairing"] = _begin_repair(client)
    ids["waiting"] = submit("compat", "compat.waiting", "compat-6", scheduled_at=march, check_dependencies=True)
    return ids


def _replay(client: Client, job: str, key: str) -> str:
    """Replay four days of a job, and return the replay once it has ended."""
    request = {"project": "compat", "job": job, "start": "2026-03-03", "end": "2026-03-06"}
    replay = str(client.post("/api/v1/replays", request, key=key)["replay"]["id"])
    while client.get(f"/api/v1/replays/{replay}/wait")["replay"]["finished_at"] is None:
        pass
    return replay


def _begin_repair(client: Client) -> tuple[str, str]:
    """Begin the repair of four failed ticks. Return it and its first run, which waits for the gate."""

    def apply(script: str, dependency: str) -> None:
        specs = [{"path": "compat/repaired/job.yaml", "yaml": REPAIRED % (script, dependency)}]
        client.post("/api/v1/projects/compat/namespaces/compat/jobs", {"specs": specs})

    apply("exit 1", "")
    _replay(client, "compat.repaired", "compat-8")
    apply("echo repaired", '{http: {name: gate, url: "http://127.0.0.1:58899/open"}}')
    repair = client.post("/api/v1/repairs", {"project": "compat", "jobs": ["compat.repaired"], "parallel": 1})
    runs = until(lambda: client.get("/api/v1/runs", job="compat.repaired", state="queued")["runs"])
    return repair["repair"]["id"], runs[0]["id"]


def _ask_all(client: Client, ids: dict[str, str], file: Path) -> None:
    """Write down every answer of the HTTP API."""
    runs = client.get("/api/v1/runs", limit=1000)["runs"]
    golden = {}
    for path in _paths(client, [run["id"] for run in runs]):
        text = b"".join(client.text(path))
        try:
            golden[path] = {"body": json.loads(text)}
        except ValueError:
            golden[path] = {"text": hashlib.sha256(text).hexdigest()}
    made = {
        "opened_at": (datetime.now(UTC) + GATE_ASKED).isoformat(timespec="seconds"),
        "ids": ids,
        "runs": {run["id"]: f"{run['project']}/{run['job']} {run['state']} {run['origin']}" for run in runs},
        "golden": golden,
    }
    file.write_text(json.dumps(made, sort_keys=True))


def _paths(client: Client, runs: list[str]) -> Iterator[str]:
    yield from ("/healthz", "/readyz", "/api/v1/cluster", "/api/v1/cluster/limits", "/api/v1/cluster/audit")
    yield from ("/api/v1/events", "/api/v1/replays", "/api/v1/projects", "/api/v1/runs?limit=1000", "/api/v1/tokens")
    for project in client.get("/api/v1/projects")["projects"]:
        base = f"/api/v1/projects/{project['name']}"
        yield from (base, f"{base}/graph", f"{base}/jobs", f"{base}/plugins", f"{base}/secrets")
        yield from (f"{base}/jobs/{job['name']}" for job in client.get(f"{base}/jobs")["jobs"])
    for run_id in runs:
        base = f"/api/v1/runs/{run_id}"
        yield from (base, f"{base}/explain", f"{base}/outputs")
        for instance in client.get(base)["run"]["instances"]:
            for attempt in instance["attempts"]:
                if attempt["started_at"] is None:  # it has found the list of a task with for_each
                    continue
                yield f"{base}/assets?instance={instance['name']}&attempt={attempt['number']}"
                yield f"{base}/instances/{instance['name']}/logs?attempt={attempt['number']}"


if __name__ == "__main__":
    main(__version__)

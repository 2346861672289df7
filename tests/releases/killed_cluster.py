"""Records three agents as a power cut leaves them, in tests/releases/VERSION/killed.tar.gz.

`python -m tests.releases.killed_cluster COMMIT` runs that commit. Each agent has a running attempt of each kind of job,
and the leader's log ends with a cancellation that no other agent has. The tasks write to `ledger`.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import tarfile
import tempfile
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from agent.client.client import Client, path
from agent.client.errors import ClientError
from executors.process_state import EXIT, RECORD
from tests.e2e.cluster import Cluster, submit, wait_final
from tests.e2e.ports import moved_port
from tests.framework.waiting import until
from tests.releases.data import HERE, without_sockets
from tests.releases.installations import Installation, unpack_earlier

KINDS = {"old": {}, "new": {"edition": 2027}}
ADVERTISED_PORTS = (58901, 58902, 58903)  # any program can have them, so connections go to free ports instead
REASON = "only the leader has this"
SCRIPT = """\
root=${JOB_DIR%/m[012]/*}
touch "$root/$PRIME_RUN_ID.started"
until [ -e "$root/open" ]; do sleep 0.1; done
echo "$PRIME_RUN_ID ${PROJECT:-unset} ${PWD#"$JOB_DIR"}/" >> "$root/ledger"
"""


def cluster_in(root, libraries, environment=None):
    """Return three agents with the recorded addresses. libraries: those for LD_PRELOAD, including `moved_port`."""
    key = root / "cluster.key"
    cluster = Cluster(root, key=key if key.exists() else None)
    advertised = dict(zip(cluster.members, ADVERTISED_PORTS, strict=True))
    join = ",".join(f"127.0.0.1:{port}" for port in ADVERTISED_PORTS)
    moved = ",".join(f"{port}:{member.address.rpartition(':')[2]}" for member, port in advertised.items())
    for member, port in advertised.items():
        member.options += ("--advertise", f"127.0.0.1:{port}", "--join", join, "--slots", str(len(KINDS)))
        member._environment |= {"LD_PRELOAD": libraries, "MOVED_PORT": moved, **(environment or {})}
    return cluster


def record(commit):
    with tempfile.TemporaryDirectory() as packages, tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        prefix = Installation(unpack_earlier(Path(packages), commit)).prefix()
        cluster = cluster_in(root, str(moved_port(Path(packages))))
        for member in cluster.members:
            member.prefix = prefix
        try:
            cluster.start()
            version = cluster.members[0].note()["version"]
            runs = _start_runs(cluster)
            *_, waiting = runs
            manifest = {"runs": runs, "cancelled": waiting, "leader": _cut_power(cluster, waiting).name}
        finally:
            _kill_processes_in(root)
        manifest["opened_at"] = datetime.now(UTC).isoformat(timespec="seconds")
        (root / "MANIFEST.json").write_text(json.dumps(manifest, sort_keys=True))
        with tarfile.open(HERE / version / "killed.tar.gz", "w:gz") as archive:
            for entry in sorted(root.iterdir()):
                if entry.suffix not in (".log", ".started"):
                    archive.add(entry, entry.name, filter=without_sockets)


def _start_runs(cluster):
    """Return the job of each run. For each job, one run has finished, three are running, and one waits for a slot."""
    client, gate = cluster.client(), cluster.root / "open"
    for name, keys in KINDS.items():
        job = {"version": 3, "name": name, "owner": "tests", "task": {"name": "shell", "config": {"SCRIPT": SCRIPT}}}
        specs = [{"path": f"{name}/job.yaml", "yaml": json.dumps(job | keys)}]
        client.post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs})
    gate.touch()
    runs = {wait_final(client, submit(client, name, ""))["id"]: name for name in KINDS}
    gate.unlink()
    for name in [*KINDS] * len(cluster.members):
        run = submit(client, name, "")
        until((cluster.root / f"{run}.started").exists, "the task starts")
        runs[run] = name
    return runs | {submit(client, name, ""): name for name in KINDS}


def _cut_power(cluster, run):
    """Kill the followers, let the leader log the cancellation of a run, and kill it too. Return the leader."""
    leader = cluster.leader()
    for follower in cluster.others(leader):
        follower.kill()
    with suppress(ClientError):
        Client([leader.url], "tests", limit_s=2).post(path("runs", run, "cancel"), {"reason": REASON})
    leader.kill()
    assert [member for member in cluster.members if _has_logged(member, REASON)] == [leader]
    return leader


def _has_logged(member, text):
    return any(text.encode() in file.read_bytes() for file in (member.data_dir / "log").rglob("*") if file.is_file())


def _kill_processes_in(root):
    """Kill the agents, supervisors, watchdogs and tasks of a cluster, so that none of them records an outcome."""

    def names_root(process):
        with suppress(OSError):
            return bytes(root) in (process / "cmdline").read_bytes() + bytes((process / "cwd").readlink())
        return False

    running = [file for file in root.glob(f"*/attempts-state/*/{RECORD}") if not file.with_name(EXIT).exists()]
    supervisors = {json.loads(file.read_text())["pid"] for file in running}
    pids = [*supervisors, *(int(process.name) for process in Path("/proc").glob("[0-9]*") if names_root(process))]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)


if __name__ == "__main__":
    record(sys.argv[1])

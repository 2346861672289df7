"""A cluster that an earlier release left by `kill -9` finishes its work (`killed_cluster.py`)."""

import json
import tarfile
import time
from datetime import datetime
from pathlib import Path

import pytest

from agent.backup import snapshot
from agent.client.client import path
from agent.runtable import levels
from tests.e2e.chaos.site import wall_clock
from tests.e2e.cluster import submit, wait_final
from tests.e2e.ports import moved_port
from tests.framework.waiting import until
from tests.releases.killed_cluster import cluster_in

RECORDS = sorted(Path(__file__).parent.glob("*/killed.tar.gz"))
WRITTEN = {"old": "p /", "new": "unset /in/"}  # $PROJECT, and the start folder below $JOB_DIR

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover, pytest.mark.timeout(600)]


@pytest.fixture(params=RECORDS, ids=lambda record: record.parent.name)
def manifest(tmp_path, request):
    with tarfile.open(request.param) as archive:
        archive.extractall(tmp_path)
    return json.loads((tmp_path / "MANIFEST.json").read_text())


@pytest.fixture
def cluster(tmp_path, manifest):
    """Today's agents on the recorded directories, with the wall clock of that day. None has started."""
    off_s = int(datetime.fromisoformat(manifest["opened_at"]).timestamp() - time.time())
    (tmp_path / "clock").write_bytes(off_s.to_bytes(8, "little", signed=True))
    libraries = f"{wall_clock(tmp_path)}:{moved_port(tmp_path)}"
    cluster = cluster_in(tmp_path, libraries, {"CHAOS_CLOCK": str(tmp_path / "clock")})
    yield cluster
    cluster.stop()


@pytest.mark.parametrize("keeps_tail", [True, False], ids=["tail committed", "tail discarded"])
def test_every_run_writes_once_what_it_would_have_written_p1_p3(cluster, manifest, keeps_tail):
    (leader,) = [member for member in cluster.members if member.name == manifest["leader"]]
    followers = [member for member in cluster.members if member is not leader]
    (cluster.root / "open").touch()

    # Of any two agents, only the one with the longer log can win the election.
    first, second, last = (leader, *followers) if keeps_tail else (*followers, leader)
    for member in (first, second):
        member.start(wait=False)
    cluster.wait_ready()
    last.start()
    until(lambda: all(member.cluster()["level"] == levels.NEWEST for member in cluster.members), "the newest level")

    client = cluster.client()
    runs = manifest["runs"] | {submit(client, job, ""): job for job in WRITTEN}
    states = {run: wait_final(client, run)["state"] for run in runs}
    expected = dict.fromkeys(runs, "success") | ({manifest["cancelled"]: "cancelled"} if keeps_tail else {})
    assert states == expected
    written = (cluster.root / "ledger").read_text().splitlines()
    assert sorted(written) == sorted(f"{run} {WRITTEN[job]}" for run, job in runs.items() if states[run] == "success")

    cluster.same_runs(runs)
    tables = [snapshot.read(member.client().text(path("cluster", "snapshot"))).table for member in cluster.members]
    assert [table.rows.finished for table in tables] == [tables[0].rows.finished] * 3
    assert len(tables[0].rows.finished) == len(runs)
    assert not any("Traceback" in member.text for member in cluster.members)

"""A job's limit of one run at a time holds for requests to any agent (R2)."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from tests.e2e.cluster import Cluster, submit, wait_final

RUNS = 30


def test_of_thirty_runs_asked_for_everywhere_no_two_overlap_r2_p3(three: Cluster, tmp_path: Path) -> None:
    """The work holds a lock while any process of it lives, and says so where it finds it taken."""
    said = tmp_path / "said"
    script = f"exec 9>{tmp_path}/lock\nflock -n 9 || echo overlap >> {said}\nsleep 0.1\necho done >> {said}"
    client = three.client()
    three.members[0].apply("alone", script, behavior="retry: {count: 0}, max_active_runs: 1")
    asked = three.members
    runs = [submit(three.client([asked[number % 3], *asked]), "alone", f"key-{number}") for number in range(RUNS)]
    assert len(set(runs)) == RUNS
    ended = [wait_final(client, run_id) for run_id in runs]
    assert {run["state"] for run in ended} == {"success"}
    begun = [datetime.fromisoformat(run["instances"][0]["attempts"][-1]["started_at"]) for run in ended]
    assert begun == sorted(begun)  # in order of acceptance
    lines = said.read_text().split()
    assert "overlap" not in lines
    assert len(lines) >= RUNS

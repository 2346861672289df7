"""`prime repair` on three agents: it asks first, and goes on when the leader is killed (P1)."""

from __future__ import annotations

from pathlib import Path

from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.waiting import until

FIXED = """
echo "$JOB_NAME" >> {root}/evidence
while [ ! -e {root}/gate ]; do sleep 0.2; done
"""
ONCE = 'schedule: {start_date: "2024-01-01", interval: "@once"}\n'
CATCH_UP = "catch_up: true, retry: {count: 0}"
JOBS = {"load": "", "core": "dependencies: [{job: load}]\n", "report": "dependencies: [{job: core}]\n"}


def test_the_late_report_is_repaired_once_although_the_leader_is_killed(three: Cluster, tmp_path: Path) -> None:
    evidence = tmp_path / "evidence"
    evidence.touch()
    client = three.client()
    for name, above in JOBS.items():
        three.members[0].apply(name, "exit 1", extra=ONCE + above, behavior=CATCH_UP, project="repair")

    def actions() -> list[str]:
        return [tick["action"] for tick in client.post("/api/v1/repair-plans", {"project": "repair"})["plan"]["ticks"]]

    until(
        lambda: client.get("/api/v1/runs", project="repair", job="load", state="failed")["runs"], "the load has failed"
    )
    until(lambda: actions() == ["run", "take_over", "take_over"], "the other two wait for it")
    for name, above in JOBS.items():
        three.members[0].apply(
            name, FIXED.format(root=tmp_path), extra=ONCE + above, behavior=CATCH_UP, project="repair"
        )
    words = ("repair", "-p", "repair", "--host", ",".join(one.url for one in three.members))
    assert all(name in prime(*words, "--dry-run").out for name in JOBS)
    assert prime(*words).code == 2  # there is no terminal to ask on
    assert prime(*words, "--tick", "load").code == 2
    started = prime(*words, "--yes", "-o", "json").json()
    assert [tick["action"] for tick in started["plan"]["ticks"]] == ["run", "take_over", "take_over"]

    until(evidence.read_text, "the load begins")
    three.replace_leader()
    (tmp_path / "gate").touch()
    again = prime(*words, "--yes", "--wait")
    assert again.code == 0, again.err
    ended = client.get(f"/api/v1/repairs/{started['repair']['id']}", consistent=True)["repair"]
    assert (ended["state"], evidence.read_text().split()) == ("success", list(JOBS))
    nothing = prime(*words, "-o", "json")
    assert (nothing.code, nothing.json()["plan"]["total"]) == (0, 0)

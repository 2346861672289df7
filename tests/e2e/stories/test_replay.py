"""A replay of thirty days on three agents, cancelled and resumed (P1, R24)."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from agent.client.client import path
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.framework.waiting import until

SCRIPT = """
echo "start $SCHEDULED_AT" >> {root}/evidence
case "$SCHEDULED_AT" in *-15T*) while [ ! -e {root}/gate-$SCHEDULED_AT ]; do sleep 0.2; done;; esac
echo "end $SCHEDULED_AT" >> {root}/evidence
"""
DAILY = 'schedule: {start_date: "2023-12-31", end_date: "2024-02-01", interval: "0 2 * * *"}\n'
DAYS = [f"2024-01-{day:02}T02:00:00Z" for day in range(1, 31)]


def test_thirty_days_are_cancelled_and_resumed(three: Cluster, tmp_path: Path) -> None:
    evidence = tmp_path / "evidence"
    evidence.touch()
    three.members[0].apply("daily", SCRIPT.format(root=tmp_path), extra=DAILY, project="replay")
    hosts = ",".join(one.url for one in three.members)
    words = ("replay", "--host", hosts)
    plan = prime(
        *words, "create", "daily", "2024-01-01", "2024-01-30", "-p", "replay", "--dry-run", "-o", "json"
    ).json()
    assert [one["scheduled_at"] for one in plan["ticks"]] == DAYS
    made = prime(*words, "create", "daily", "2024-01-01", "2024-01-30", "-p", "replay", "-o", "json")
    assert made.code == 0, made.err
    replay_id = made.json()["replay"]["id"]

    until(lambda: f"start {DAYS[14]}" in evidence.read_text(), "the fifteenth day begins")

    done = prime(*words, "cancel", replay_id, "--wait", "-o", "json")
    assert done.code == 0, done.err
    cancelled = done.json()["replay"]
    assert (cancelled["state"], cancelled["counts"]) == ("cancelled", {"success": 14, "cancelled": 1})
    (tmp_path / f"gate-{DAYS[14]}").touch()
    resumed = prime(*words, "resume", replay_id[:8], "--wait", "-o", "json")
    assert resumed.code == 0, resumed.err
    replay = resumed.json()["replay"]
    assert (replay["state"], replay["counts"], replay["made"]) == ("success", {"success": 30}, 30)

    said = Counter(evidence.read_text().splitlines())
    assert {day: said[f"end {day}"] for day in DAYS} == dict.fromkeys(DAYS, 1)
    assert {day: said[f"start {day}"] for day in DAYS} == {**dict.fromkeys(DAYS, 1), DAYS[14]: 2}
    for member in three.members:  # any agent tells the same of it (P6)
        shown = member.client().get(path("replays", replay_id), consistent=True)["replay"]
        assert (shown["state"], shown["counts"]) == ("success", {"success": 30})
        runs = member.client().get("/api/v1/runs", replay=replay_id, limit=100)["runs"]
        assert Counter(run["state"] for run in runs) == {"success": 30, "cancelled": 1}

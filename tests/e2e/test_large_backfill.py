"""A backfill of many jobs on three real agents, whose leader is killed: the next one continues from the table (P2)."""

import json
from collections import Counter

import pytest

from agent.client.client import path
from tests.e2e.cluster import Cluster
from tests.framework.effort import effort
from tests.framework.waiting import until

JOBS = effort(short=30, long=1000)
KILLS = effort(short=1, long=3)
DAYS = ("2024-01-01", "2024-01-02")
CHAIN = 10  # jobs, of which each reads the one before
PLAN_S = 240  # for the apply and the plan; an earlier repetition would only let a second agent do the same work
STEP = 20  # runs that must end within the time limit of one wait


def spec_of(number, written):
    """Return a job that notes each start of its task in a file."""
    file = {
        "version": 3,
        "name": f"job-{number}",
        "owner": "me",
        "schedule": {"start_date": "2024-01-01", "end_date": "2024-01-31", "interval": "0 2 * * *"},
        "behavior": {"needs_ticks": "all"},
        "dependencies": [{"job": f"job-{number - 1}"}] if number % CHAIN else [],
        "task": {
            "name": "shell",
            "window": {"size": "1d"},
            "config": {"SCRIPT": f'echo "{number} $SCHEDULED_AT" >> {written}'},
        },
    }
    return {"path": f"{number}/job.yaml", "yaml": json.dumps(file)}


def runs_of(client):
    cursor = None
    while True:
        page = client.get("/api/v1/runs", limit=1000, cursor=cursor, consistent=True)
        yield from page["runs"]
        if not (cursor := page.get("next_cursor")):
            return


@pytest.fixture
def cluster(tmp_path):
    agents = Cluster(tmp_path, failover=True)
    try:
        agents.start()
        yield agents
    finally:
        agents.stop()


@pytest.mark.failover
@pytest.mark.timeout(effort(short=120, long=900))
def test_each_tick_of_a_backfill_has_one_successful_run_although_the_leader_is_killed(cluster, tmp_path):
    written = tmp_path / "written"
    written.touch()
    client = cluster.client()
    client.post(
        path("projects", "p", "namespaces", "n", "jobs"),
        {"specs": [spec_of(n, written) for n in range(JOBS)]},
        read_s=PLAN_S,
    )
    request = {"backfill": {"from": DAYS[0], "to": DAYS[-1]}, "parallel": 8}
    repair_id = client.post("/api/v1/repairs", request, key="the backfill", read_s=PLAN_S)["repair"]["id"]
    total = JOBS * len(DAYS)

    def wait_for_tasks(count):
        for wanted in (*range(STEP, count, STEP), count):
            until(lambda wanted=wanted: written.read_text().count("\n") >= wanted, f"{wanted} tasks have begun")

    for kill in range(1, KILLS + 1):
        wait_for_tasks(kill * total // (KILLS + 5))
        cluster.wait_ready()
        cluster.replace_leader()
    wait_for_tasks(total)
    until(lambda: client.get(path("repairs", repair_id))["repair"]["finished_at"], "the backfill has ended")

    runs = list(runs_of(client))
    assert Counter(run["state"] for run in runs) == {"success": total}
    assert len({(run["job"], run["scheduled_at"]) for run in runs}) == total
    starts = [(int(number), tick) for number, tick in map(str.split, written.read_text().splitlines())]
    last_start = {start: place for place, start in enumerate(starts)}
    assert len(last_start) == total
    readers = [(number, tick) for number, tick in last_start if number % CHAIN]
    assert all(last_start[number - 1, tick] < starts.index((number, tick)) for number, tick in readers)
    assert not any("did not wake its job" in member.text for member in cluster.members)

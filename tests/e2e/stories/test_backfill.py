"""`prime backfill` loads a month on three agents, and goes on when the leader is killed (P1, P2)."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

from agent.client.client import path
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.framework.waiting import until

SOURCES = ("ingest.a", "ingest.b", "ingest.c")
DAY = "{{ .START_DATE }}"
SUM = "awk '{ sum += $1 } END { print sum }'"
SCRIPTS = {  # each source has the number of its day
    **dict.fromkeys(SOURCES, f"day={DAY}; echo ${{day##*-}} > $PRIME_JOB.$day"),
    "join": f"cat ingest.a.{DAY} ingest.b.{DAY} ingest.c.{DAY} | {SUM} > join.{DAY}",
    "weekly": f'for n in 0 1 2 3 4 5 6; do cat join.$(date -d "{DAY} $n days" +%F); done | {SUM} > weekly.{DAY}',
    "site": f"cat join.* | {SUM} > total",
}


def job(name: str, root: Path, *above: str, interval: str = "0 2 * * *", **window: str) -> dict[str, str]:
    """Without a window it needs only its latest tick."""
    script = f"set -e; cd {root}; {SCRIPTS[name]}; echo $PRIME_JOB $SCHEDULED_AT >> written"
    file = {
        "version": 3,
        "name": name,
        "owner": "tests",
        "schedule": {"start_date": "2024-01-01", "end_date": "2024-06-01", "interval": interval},
        "behavior": {"needs_ticks": "all" if window else "latest"},
        "task": {"name": "shell", "config": {"SCRIPT": script}, **({"window": window} if window else {})},
        "dependencies": [{"job": each} for each in above],
    }
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(file)}


def test_a_month_is_loaded_once_although_the_leader_is_killed(three: Cluster, tmp_path: Path) -> None:
    data = tmp_path / "warehouse"
    data.mkdir()
    written = data / "written"
    written.touch()
    specs = [job(name, data, size="1d") for name in SOURCES] + [job("join", data, *SOURCES, size="1d")]
    specs += [job("weekly", data, "join", interval="0 3 * * 3", size="1w"), job("site", data, "join")]
    three.client().post(path("projects", "backfill", "namespaces", "n", "jobs"), {"specs": specs}, key="apply")
    hosts = ",".join(one.url for one in three.members)
    words = ("backfill", "-p", "backfill", "--from", "2024-04-01", "--to", "2024-04-30", "--host", hosts)
    planned = prime(*words, "--dry-run").out
    assert [line.split()[1:4] for line in planned.splitlines() if "backfill/weekly" in line] == [
        ["4", "2024-04-01", "2024-04-28"],
        ["1", "2024-04-29", "2024-05-05"],  # left out: it needs days of May
    ]
    assert prime(*words).code == 2  # there is no terminal to ask on
    assert prime(*words, "--yes").code == 0

    until(lambda: len(written.read_text().splitlines()) > 20, "some days are loaded")
    three.replace_leader()
    again = prime(*words, "--yes", "--wait")
    assert (again.code, "left out 1 run that" in again.err) == (1, True), again.err  # the week that needs days of May
    until(
        lambda: not three.client().get(["replays"], project="backfill", state="running")["replays"], "the backfill ends"
    )

    lines = Counter(written.read_text().splitlines())
    assert set(lines.values()) == {1}
    assert Counter(line.split()[0] for line in lines) == {
        **dict.fromkeys((*SOURCES, "join"), 30),
        "weekly": 4,
        "site": 1,
    }
    assert int((data / "total").read_text()) == 3 * sum(range(1, 31))
    weeks = [int((data / f"weekly.2024-04-{day:02}").read_text()) for day in (1, 8, 15, 22)]
    assert weeks == [3 * sum(range(day, day + 7)) for day in (1, 8, 15, 22)]

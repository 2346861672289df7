"""A weekly load becomes daily and is disabled for a night. The printed commands load all rows (P13).

A day has three seconds here, and a week four days. The source has one row for each second.
"""

from __future__ import annotations

import json
import shlex
import time
from datetime import UTC, datetime
from pathlib import Path

from agent.client.client import path
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.framework.waiting import until

DAY_S, WEEK_S = 3, 12
EACH_ROW = 'for row in $(seq $(date -d "$DSTART" +%s) $(($(date -d "$DEND" +%s) - 1)))'
SCRIPTS = {
    "load": f"{EACH_ROW}; do touch load.$row; done",
    "weekly": f'{EACH_ROW}; do [ ! -e load.$row ] || touch weekly.$row; done; date -d "$DEND" +%s >> weeks',
}


def job(name: str, every_s: int, start_s: int, data: Path) -> dict[str, str]:
    start = f"{datetime.fromtimestamp(start_s, UTC):%Y-%m-%dT%H:%M:%S}"
    file = {
        "version": 2,
        "name": name,
        "owner": "tests",
        "schedule": {"start_date": start, "interval": f"@every {every_s}s"},
        "behavior": {"needs_ticks": "all"},
        "task": {
            "name": "shell",
            "config": {"SCRIPT": f"cd {data}; {SCRIPTS[name]}"},
            "window": {"size": f"{every_s}s"},
        },
        "dependencies": [{"job": "load"}] if name == "weekly" else [],
    }
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(file)}


def test_a_weekly_report_ends_with_all_rows_although_the_leader_is_killed(three: Cluster, tmp_path: Path) -> None:
    hosts = ",".join(one.url for one in three.members)
    start_s = int(time.time()) - WEEK_S + DAY_S

    def apply(load_every_s: int) -> None:
        specs = [job("load", load_every_s, start_s, tmp_path), job("weekly", WEEK_S, start_s, tmp_path)]
        three.client().post(path("projects", "gaps", "namespaces", "n", "jobs"), {"specs": specs})

    def typed(command: str) -> str:
        done = prime(*shlex.split(command), "-p", "gaps", "--host", hosts)
        assert done.code == 0, done.err
        return done.out

    def rows(name: str) -> set[int]:
        return {int(file.suffix[1:]) for file in tmp_path.glob(f"{name}.*")}

    def reported_until_s() -> int:
        return max(map(int, (tmp_path / "weeks").read_text().split()), default=0)

    (tmp_path / "weeks").touch()
    apply(WEEK_S)
    until(lambda: rows("load") and DAY_S < (time.time() - start_s) % WEEK_S < 2 * DAY_S, "the week's second day")
    apply(DAY_S)
    typed("job disable load --reason maintenance")
    night_ends_s = time.time() + DAY_S
    until(lambda: time.time() > night_ends_s, "the night has passed")
    typed("job enable load")
    until(lambda: min(reported_until_s(), max(rows("load"))) > night_ends_s, "later runs of both jobs")
    typed("job disable load weekly --reason finished")

    entries = json.loads(typed("problems -o json"))["uncovered"]
    assert {(one["job"], one["cause"]) for one in entries} == {("load", "changed"), ("load", "disabled")}
    for entry in entries:
        typed(f"{entry['command'].removeprefix('prime ')} --yes")
    three.replace_leader()

    def is_repaired() -> bool:
        typed("repair --stale --yes")
        return prime("problems", "--strict", "-p", "gaps", "--host", hosts).code == 0 and not is_running()

    def is_running() -> bool:
        return bool(three.client().get(["replays"], project="gaps", state="running")["replays"])

    until(lambda: not is_running() and is_repaired(), "nothing is listed")
    assert rows("weekly") == set(range(min(rows("weekly")), reported_until_s()))

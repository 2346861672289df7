"""A job adds rows to a kept SQLite file while agents are killed at random. No successful run loses its row."""

from __future__ import annotations

import random
import sqlite3
import time
from contextlib import closing

import pytest

from tests.cli.terminal import prime
from tests.e2e.cluster import cluster, submit, wait_final
from tests.framework.effort import effort

pytestmark = [pytest.mark.failover, pytest.mark.slow]

SCRIPT = """python3 -c '
import os, sqlite3
with sqlite3.connect("rows.db") as db:
    db.execute("CREATE TABLE IF NOT EXISTS t (run, padding)")
    db.execute("INSERT INTO t VALUES (?, randomblob(300000))", [os.environ["PRIME_RUN_ID"]])
'"""
KILLS = effort(short=3, long=40)
RUNS_PER_KILL = 4


def test_p1_no_row_of_a_successful_run_is_lost_with_an_agent(tmp_path):
    chance = random.Random(0)
    with cluster(tmp_path, short_leases=True) as three:
        client = three.client()
        three.members[0].apply("add", SCRIPT, extra="keep: [rows.db]")
        runs = []
        for kill in range(KILLS):
            runs += [submit(client, "add", f"{kill}-{number}") for number in range(RUNS_PER_KILL)]
            time.sleep(chance.uniform(0, 0.5))  # so that the kill meets any stage of a run
            victim = chance.choice(three.members)
            victim.kill()
            if kill % 3 == 0:  # the others take over, instead of the restarted agent
                wait_final(client, runs[-1])
            victim.start()
        assert {wait_final(client, run)["state"] for run in runs} == {"success"}
        words = ("files", "get", "--project", "p", "--dir", tmp_path / "copy")
        assert (got := prime("--host", three.members[0].url, *words)).code == 0, got
    with closing(sqlite3.connect(tmp_path / "copy/rows.db")) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert {run for (run,) in db.execute("SELECT run FROM t")} == set(runs)

"""Measures what kept files cost: the CPU time of a run, and the bytes that a small change of a database replicates.

The cost of a run is the CPU time of the agent, supervisor, watchdog and task. The jobs take turns on one agent.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import uuid
from functools import partial
from pathlib import Path
from statistics import median

from executors.privileges import PR_SET_CHILD_SUBREAPER, prctl
from tests.bench.overhead.__main__ import in_turns, ratio
from tests.bench.overhead.contender import Contender
from tests.bench.runs.prime import apply
from tests.plugins.real_packages import CACHE

MIB = 2**20
RATIO_MAX = 1.5
REPLICATED_MAX = 5 * MIB
ADD_ROWS = """python3 -c '
import sqlite3
with sqlite3.connect("rows.db") as db:
    db.execute("CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, text)")
    rows = 100 if db.execute("SELECT count(*) FROM t").fetchone()[0] else 50_000
    db.executemany("INSERT INTO t (text) VALUES (randomblob(1000))", [()] * rows)
'"""
JOBS = {  # with `files: []`, each gets only the files that it keeps
    "nothing": ("echo row >> .tmp-rows", []),
    "one-mib": (f"[ -e rows ] || head -c {MIB - 10_000} /dev/urandom > rows; echo row >> rows", ["rows"]),
    "database": (ADD_ROWS, ["rows.db"]),
}


class Keeper(Contender):
    def start(self):
        super().start()
        for name, (script, keep) in JOBS.items():
            job = {"version": 3, "name": name, "owner": "bench", "run": script, "keep": keep, "files": []}
            apply(self._api, json.dumps(job))

    def run_cost_s(self, job, runs):
        return self._cost_s(lambda: self._run(job, runs)) / runs

    def new_blob_bytes(self, job):
        """Return the size of the blobs that one run adds. Each goes to the other agents once."""
        blobs = self._agent.data_dir / "blobs"
        before = set(blobs.glob("??/*"))
        client = self.client()
        client.wait(client.submit(job, uuid.uuid4().hex))
        return sum(path.stat().st_size for path in set(blobs.glob("??/*")) - before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--runs", type=int, default=30, help="of each job in each turn")
    options = parser.parse_args()
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    os.environ["PRIME_PYTHON_CACHE"] = str(CACHE)
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as folder:
        keeper = Keeper(Path(folder))
        try:
            keeper.start()
            costs = [partial(keeper.run_cost_s, job, options.runs) for job in ("one-mib", "nothing")]
            keeping, plain = in_turns(costs, options.turns)
            whole, added = (keeper.new_blob_bytes("database") for _ in range(2))
        finally:
            keeper.stop()
    times = ratio(keeping, plain)
    print(f"keeping nothing {median(plain):.1f} ms, 1 MiB {median(keeping):.1f} ms: {times:.2f} of at most {RATIO_MAX}")
    print(f"100 new rows of a {whole / MIB:.0f} MiB database: {added / MIB:.1f} of at most {REPLICATED_MAX // MIB} MiB")
    sys.exit(times > RATIO_MAX or added > REPLICATED_MAX)


if __name__ == "__main__":
    main()

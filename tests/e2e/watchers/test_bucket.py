"""A bucket on three agents, while the watcher, its agent and the leader are killed.

The server is SeaweedFS if `weed` is on the PATH, and otherwise moto.
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import Final

import pytest

from executors.local.process_records import Record, load
from tests.e2e.cluster import Cluster, cluster
from tests.e2e.ports import free_ports
from tests.e2e.watchers.kills import attempt_of, check_one_run_each, inject
from tests.e2e.watchers.shop import Shop
from tests.framework.effort import effort
from tests.framework.s3 import S3, SeaweedFS, s3
from tests.framework.waiting import until
from tests.plugins.real_packages import CACHE

pytestmark = [pytest.mark.failover, pytest.mark.timeout(1800)]

FAULTS: Final = effort(short=("watcher",), long=("watcher", "agent", "watcher", "leader", "both") * 2)
BATCH: Final = effort(short=10, long=50)  # files for each fault
CONFIG: Final = effort(short={"INSTALL": "false", "PYTHON": sys.executable}, long={})  # the long form installs s3fs
# Tasks wait while `hold` exists, so the backlog fills, and each fault meets a watcher in the middle of its files.
JOBS: Final = """
BUCKET = {{"pattern": "s3://logs/in/*.csv", "every": "1s", "backlog": 4}}

@prime.job(trigger={{"files": BUCKET}}, env={environment}, task={{"config": {config}}})  # not a secret
def ship(event, run):
    write("ship", event["path"], run.id)
    while (DATA / "hold").exists():
        time.sleep(0.05)
"""


def watcher_pid(three: Cluster, shop: Shop) -> int:
    run_id, attempt = attempt_of(shop)
    (home,) = (one for one in three.up if one.id == attempt["agent"])
    states = {state: load(Record, state, state.name) for state in home.data_dir.glob("attempts-state/*/")}
    ending = f"/{run_id}/python/{attempt['number']}"
    (task,) = (record.task(state) for state, record in states.items() if record and record.directory.endswith(ending))
    assert task is not None
    return task[0]


def test_p2_each_file_gets_exactly_one_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
    kind = SeaweedFS if shutil.which("weed") else S3
    with s3(free_ports(1)[0], tmp_path, kind) as server, cluster(tmp_path, short_leases=True) as three:
        bucket, shop, paths = server.files(), Shop(three.members[0], tmp_path), list[str]()
        shop.apply(JOBS.format(environment=server.environment, config=CONFIG))
        for turn, fault in enumerate(FAULTS):
            batch = [f"s3://logs/in/{turn}-{number}.csv" for number in range(BATCH)]
            bucket.pipe(dict.fromkeys(batch[: BATCH // 2], b"x"))
            until(lambda: len(shop.written("ship")) > len(paths), "the files are being shipped", 300)
            (shop.data / "hold").touch()
            bucket.pipe(dict.fromkeys(batch[BATCH // 2 :], b"x"))
            paths.extend(batch)
            shop.wait_watcher("ship", "blocked")
            (shop.data / "hold").unlink()
            victim = inject(fault, three, shop, watcher_pid(three, shop))
            if victim is not None:
                victim.start()
                three.wait_ready()
            until(lambda: len({path for path, _run in shop.written("ship")}) == len(paths), "all are shipped", 300)
        runs = check_one_run_each(shop, paths)
        print(f"{len(paths)} files in {kind.__name__}, {len(runs)} runs, {len(shop.written('ship'))} tasks")  # noqa: T201
        shop.end()


def test_a_run_fails_if_its_object_is_replaced_while_it_works(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
    with s3(free_ports(1)[0], tmp_path, S3) as server, cluster(tmp_path) as three:
        bucket, shop = server.files(), Shop(three.members[0], tmp_path)
        shop.apply(JOBS.format(environment=server.environment, config=CONFIG))
        (shop.data / "hold").touch()
        bucket.pipe("s3://logs/in/a.csv", b"1")
        ((_path, first),) = shop.wait_written("ship", 1)
        bucket.pipe("s3://logs/in/a.csv", b"12")
        until(lambda: len(shop.runs("ship")) == 2, "the new version has its run")
        (shop.data / "hold").unlink()
        until(lambda: [run["state"] for run in shop.runs("ship")] == ["failed", "success"], "the first run has failed")
        problems = shop("problems")
        assert first[:8] in problems
        assert "a.csv changed during the run" in problems
        shop.end()

"""Real rsync and rclone, and Spark's folder layout, deliver to three agents while the leader is killed."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.cluster import cluster
from tests.e2e.watchers.kills import inject
from tests.e2e.watchers.shop import Shop
from tests.framework.packages import need
from tests.framework.waiting import until

pytestmark = [pytest.mark.failover, pytest.mark.timeout(900)]

ROWS: Final = 20_000  # of each file, which takes a sender about two seconds
PROJECT: Final = """
version: 1
project: {{name: shop, config: {{executor: process}}}}
namespaces: [{{name: n, job: {{path: jobs}}, variables: {{INBOX: {inbox}}}}}]
"""
# The job appends, so a file that gets two runs doubles its rows. Only a second attempt of the same run replaces them.
JOBS: Final = """
FILES = {"pattern": "{{ .proj.INBOX }}/**", "exclude": ["archive", "_SUCCESS"], "every": "1s", "settle": "1s"}

@prime.job(trigger={"files": FILES})
def ship(event, run):
    path, loaded = Path(event["path"]), DATA / "table" / run.id
    if path.exists() or not loaded.exists():
        loaded.write_bytes(path.read_bytes())
        path.rename(DATA / "inbox/archive" / path.name)
"""


def rclone(source: Path, folder: Path) -> str:
    """Return the command of a slow upload. Before version 1.63, rclone does not write to a `.partial` name itself."""
    program = "rclone --config /dev/null --bwlimit 100k"
    flags = subprocess.run(["rclone", "help", "flags"], capture_output=True, text=True, check=True).stdout
    if "--inplace" in flags:
        return f"{program} copy {source} {folder}"
    path = folder / source.name
    return f"{program} copyto {source} {path}.partial && {program} moveto {path}.partial {path}"


@contextmanager
def stalled(command: str, folder: Path) -> Iterator[None]:
    """Freeze a sender as soon as it has begun to write, and let it finish after the block."""
    folder.mkdir()
    with subprocess.Popen(["sh", "-c", command], start_new_session=True) as sender:
        until(lambda: any(folder.iterdir()), "the sender begins to write")
        os.killpg(sender.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(sender.pid, signal.SIGCONT)
    assert sender.returncode == 0


@contextmanager
def spark_job(source: Path, folder: Path) -> Iterator[None]:
    """Commit a task's file under `_temporary`, and move it to its final name after the block."""
    task = folder / "_temporary/0/task_202603010200_0001_m_000000"
    task.mkdir(parents=True)
    shutil.copy(source, task / "part-00000-c000.csv")
    (task / ".part-00000-c000.csv.crc").write_text("crc")
    yield
    for file in task.iterdir():
        file.rename(folder / file.name)
    shutil.rmtree(folder / "_temporary")
    (folder / "_SUCCESS").touch()


def test_every_row_arrives_once(tmp_path: Path) -> None:
    need("rsync", "rsync")
    need("rclone", "rclone")
    with cluster(tmp_path, short_leases=True) as three:
        shop = Shop(three.members[0], tmp_path)
        inbox, table = shop.data / "inbox", shop.data / "table"
        (inbox / "archive").mkdir(parents=True)
        table.mkdir()
        (shop.folder / "optimus.yaml").write_text(PROJECT.format(inbox=inbox))
        shop.apply(JOBS)
        delivered: list[str] = []

        def file_of(sender: str) -> Path:
            rows = [f"{sender},{number}" for number in range(ROWS)]
            delivered.extend(rows)
            (tmp_path / f"{sender}.csv").write_text("\n".join(rows))
            return tmp_path / f"{sender}.csv"

        def load(name: str) -> None:
            """Deliver a file and wait for its run. By then, every older file has settled too."""
            file_of(name).rename(inbox / f"{name}.csv")
            until((inbox / f"archive/{name}.csv").exists, f"{name} is loaded", 180)

        with ExitStack() as senders:
            rsync = f"rsync -a --bwlimit 100 {file_of('rsync')} {inbox}/rsync/"
            senders.enter_context(stalled(rsync, inbox / "rsync"))
            senders.enter_context(stalled(rclone(file_of("rclone"), inbox / "rclone"), inbox / "rclone"))
            senders.enter_context(spark_job(file_of("spark"), inbox / "spark"))
            load("before")
            leader = inject("both", three, shop, 0)
            load("after")
        leader.start()
        until(lambda: len([*(inbox / "archive").iterdir()]) >= 5, "all files are loaded", 180)
        load("last")
        shop.wait_runs("ship", "success", 6)
        assert sorted(row for file in table.iterdir() for row in file.read_text().splitlines()) == sorted(delivered)
        assert (len(shop.runs("ship")), shop.watchers()["ship"]["warnings"]) == (6, [])
        three.wait_ready()
        shop.end()

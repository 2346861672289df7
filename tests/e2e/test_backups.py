"""Three agents back themselves up to a real S3 server, lose all disks, and come back from the store and the key."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final

import fsspec
import pytest

from agent.backup import catalog
from agent.backup.snapshot_store import BLOCK_BYTES, SnapshotStore
from agent.client.client import path
from agent.store.errors import BackupStoreAway
from tests.backup.gateway import Gateway, gateway
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, Member, submit, wait_final
from tests.e2e.ports import free_ports
from tests.framework.s3 import S3, s3
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.failover]

LOST_DAYS: Final = 3
SCHEDULE: Final = "schedule: {{start_date: '{start}', end_date: '{end}T12:00:00Z', interval: '@daily'}}\n"
LOAD: Final = 'echo "$DSTART $(echo {{{{.secret.WORD}}}} | tr a-z b-za)" >> {table}'
COUNT: Final = """printf '{"_state": {"runs": %d}}' $(({{ .state.runs }} + 1)) > "$JOB_DIR/out/outputs.json\""""
# Runs the command `python -m agent.cli.main ...` in its arguments with a wall clock that is shifted by {0} seconds.
SHIFTED: Final = """
import sys
from tests.bench.shop.probe import shift_clock
shift_clock({0})
from agent.cli.main import main
sys.argv[:4] = ["prime"]
sys.exit(main())
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3]:
    with s3(free_ports(1)[0], tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.fixture
def front(server: S3, monkeypatch: pytest.MonkeyPatch) -> Iterator[Gateway]:
    """The gateway through which agents and commands reach the server."""
    with gateway(server.endpoint) as running:
        for name, value in {**server.environment, "AWS_ENDPOINT_URL": running.url}.items():
            monkeypatch.setenv(name, value)
        fsspec.get_filesystem_class("s3").clear_instance_cache()
        yield running
        fsspec.get_filesystem_class("s3").clear_instance_cache()


def test_a_large_object_exists_only_when_it_is_complete_and_no_bucket_is_created(server: S3, front: Gateway) -> None:
    store = SnapshotStore(f"s3://{server.bucket}/large")
    piece = os.urandom(BLOCK_BYTES + 1)

    def interrupted() -> Iterator[bytes]:
        yield piece
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        store.write("cut", interrupted())
    assert server.files().list_multipart_uploads(server.bucket) == []
    assert store.write_verified("whole", [piece, b"end"]).size == len(piece) + 3
    store.check()
    assert store.names("") == ["whole"]
    with pytest.raises(BackupStoreAway):
        SnapshotStore("s3://mistyped/backups").check()
    assert not server.files().exists("mistyped")


def test_all_parts_but_the_last_have_the_same_size(server: S3, front: Gateway) -> None:
    pieces = [os.urandom(size) for size in (7, 2 * BLOCK_BYTES, BLOCK_BYTES - 1, 5)]
    SnapshotStore(f"s3://{server.bucket}/parts").write_verified("whole", pieces)
    assert front.part_sizes == [BLOCK_BYTES] * 3 + [11]


def test_credentials_for_another_prefix_are_reported_as_denied(server: S3, front: Gateway) -> None:
    front.prefix = "ours/"
    SnapshotStore(f"s3://{server.bucket}/ours").check()
    theirs = SnapshotStore(f"s3://{server.bucket}/theirs")
    for call in (theirs.check, theirs.is_file):
        with pytest.raises(BackupStoreAway, match="PermissionError"):
            call()


@dataclass
class Story:
    """The parts of the story. today: the day of the restore; the first cluster lives `LOST_DAYS` earlier."""

    root: Path
    url: str
    front: Gateway
    today: date

    @property
    def table(self) -> Path:
        return self.root / "table"

    def day(self, ago: int) -> date:
        return self.today - timedelta(days=ago)

    def loaded(self) -> list[str]:
        """Return the days that the job has loaded with the right secret, once for each load."""
        rows = self.table.read_text().splitlines() if self.table.exists() else []
        return sorted(row[:10] for row in rows if row.endswith(" yzaaz"))

    def entries(self) -> list[catalog.Entry]:
        store = SnapshotStore(self.url)
        if not (folders := store.generations()):  # the first backup has not begun
            return []
        (folder,) = folders
        return store.entries(folder)

    def counting(self) -> list[catalog.Name]:
        return [entry.name for entry in self.entries() if entry.counts]

    def has_only_later(self, name: catalog.Name) -> bool:
        return self.entries()[0].name > name

    def cluster(self, name: str) -> Cluster:
        (self.root / name).mkdir()
        cluster = Cluster(self.root / name, short_leases=True)
        for member in cluster.members:
            member.options += ("--backup-to", self.url, "--backup-every", "1s", "--backup-keep", "2")
        return cluster


def test_a_cluster_that_has_lost_all_disks_comes_back_from_its_store_and_loads_the_days_since(
    server: S3, front: Gateway, tmp_path: Path
) -> None:
    story = Story(tmp_path, f"s3://{server.bucket}/backups", front, datetime.now(UTC).date())
    front.prefix = "backups/"
    key = tmp_path / "secret.key"
    first = story.cluster("first")
    noon = datetime.fromisoformat(f"{story.day(LOST_DAYS)}T12:00:00Z")
    for member in first.members:
        program = SHIFTED.format(noon.timestamp() - time.time())
        member.prefix = ["/usr/bin/env", f"PYTHONPATH={Path(__file__).parents[2]}", sys.executable, "-c", program]
    try:
        first.start()
        shutil.copy(first.members[0].data_dir / "secret.key", key)
        counted = _work(story, first)
        _replace_the_leader_during_backups(story, first)
        _let_the_store_fail(story, first)
    finally:
        for member in first.up:
            member.kill()
    logged = "".join(member.text for member in first.members)
    assert server.environment["AWS_SECRET_ACCESS_KEY"] not in logged
    for member in first.members:
        member.data_dir.rename(member.data_dir.with_name(f"burnt-{member.name}"))  # its supervisor may still write

    front.refused.clear()
    second = story.cluster("second")
    for member in second.members:
        member.options += ("--bootstrap-expect", "0")
    founder, other, _third = second.members
    founder.options += ("--backup-to", "")
    restore = ("cluster", "snapshot", "restore", story.url, "--newest", "--secret-key", key)
    restored = prime(*restore, "--data-dir", founder.data_dir)
    assert restored.code == 0, restored.err
    try:
        second.start()
        assert backup_of(other)["cause"] == "settings"
        _load_the_days_since(story, other, counted)
        second.transfer(other, through=founder)
        until(lambda: backup_of(founder), "the founder hears the new leader's plan")
        until(lambda: "generation-2" in (backup_of(founder)["snapshot"] or ""), "a leader with the setting backs up")
    finally:
        second.stop()
    undecided = prime(*restore, "--data-dir", tmp_path / "third")
    assert (undecided.code, len(re.findall(r"/generation-[12]", undecided.err))) == (2, 2)


def backup_of(member: Member) -> dict[str, Any]:
    backup: dict[str, Any] = member.cluster()["backup"]
    return backup


def _work(story: Story, cluster: Cluster) -> str:
    """Load two days, and move a cursor. Returns the cursor's run."""
    leader = cluster.leader()
    leader.apply("count", COUNT, extra="state: {runs: 0}\n")
    leader.client().put(path("projects", "p", "secrets", "WORD"), {"value": "xyzzy"})
    schedule = SCHEDULE.format(start=story.day(LOST_DAYS + 2), end=story.day(1))
    leader.apply("load", LOAD.format(table=story.table), extra=schedule, behavior="catch_up: true")
    counted = submit(cluster.client(), "count", "count")
    assert wait_final(cluster.client(), counted)["state"] == "success"

    def successes() -> int:
        return len(leader.client().get("/api/v1/runs", job="load", state="success")["runs"])

    until(lambda: successes() == 2, "two days are loaded")
    return counted


def _replace_the_leader_during_backups(story: Story, cluster: Cluster) -> None:
    def depose(leader: Member) -> None:
        cluster.transfer(cluster.others(leader)[0], through=leader)

    def has_saved(name: catalog.Name) -> bool:
        return any(re.search(f"backup saved.*{name}", member.text) for member in cluster.members)

    for replace in (depose, Member.kill):
        until(lambda: len(story.counting()) == 2, "two backups count")
        with story.front.holding_a_read():
            *_, unread = story.entries()
            assert (unread.is_complete, unread.counts, len(story.counting())) == (True, False, 2)
            leader = cluster.leader()
            replace(leader)
        if leader.runs:
            until(partial(has_saved, unread.name), "the deposed leader finishes its backup")
        until(partial(story.has_only_later, unread.name), "the next leader replaces all snapshots")
    assert any(re.search(f"abandoned.*{unread.name}", member.text) for member in cluster.up)


def _let_the_store_fail(story: Story, cluster: Cluster) -> None:
    def fails(cause: str) -> None:
        until(lambda: all(backup_of(member)["cause"] == cause for member in cluster.up), f"all report {cause}")

    story.front.refused["DELETE"] = "AccessDenied"
    fails("cleanup")
    story.front.refused.clear()
    story.front.flips_bits = True
    fails("damaged")
    before = story.counting()
    story.front.refused["PUT"] = "QuotaExceeded"
    fails("store_full")
    story.front.flips_bits = False
    client = cluster.client(cluster.up)
    assert wait_final(client, submit(client, "count", "after the last backup"))["state"] == "success"
    for member in cluster.up:
        assert backup_of(member)["snapshot"].endswith(str(before[-1]))
        full = b'prime_backup_failing{cause="store_full"} 1'
        assert full in b"".join(member.client().text("/metrics"))
    assert story.counting() == before


def _load_the_days_since(story: Story, member: Member, counted: str) -> None:
    def run(*words: str) -> str:
        done = prime("--host", member.url, *words)
        return done.out + done.err

    assert '{"runs": 1}' in run("job", "state", "count", "--project", "p")
    until(lambda: member.run(counted)["state"] == "success", "the history is back")
    before = story.loaded()
    assert len(before) == 2

    def is_clean() -> bool:
        return prime("--host", member.url, "problems", "--check").code == 0

    until(lambda: not is_clean(), "the days since are missing")
    run("repair", "--yes", "--wait")
    assert story.loaded() == before  # they may have run, so a plain repair leaves them out
    printed = run("repair", "--all", "--yes", "--wait")
    (command,) = re.findall(r"prime (repair --all .*--include .*)", printed)
    assert story.loaded() == before
    run(*shlex.split(command), "--yes", "--wait")
    days = [date.fromisoformat(before[0]) + timedelta(days=number) for number in range(2 + LOST_DAYS)]
    assert story.loaded() == [str(day) for day in days]
    assert is_clean()

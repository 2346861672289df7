"""What an agent says of its disk when it opens it."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.daemon import components
from agent.replication.replica import found
from agent.store.identity import Identity
from consensus.disk.durable_log import DurableLog
from consensus.disk.wal_identity import Identity as NodeIdentity
from consensus.messages import Entry, HardState, SnapshotMeta


def test_p9_damage_that_was_made_good_is_told_with_the_file(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with DurableLog.open(tmp_path, NodeIdentity("c1", 1, 1), segment_bytes=1 << 20) as log:
        found(log)
        log.save(HardState(1, 0, 3), [Entry(1, 2, data=b"one"), Entry(1, 3, data=b"two")], 3)
        log.create_snapshot(SnapshotMeta(3, 1, log.snapshot_meta().conf_state), [b"state after"])
    newest = max(tmp_path.glob("*.snap"))
    newest.write_bytes(newest.read_bytes().replace(b"state after", b"state often"))
    components._open_log(tmp_path, Identity("a", 1, "c1", 1), ()).close()
    assert [(record.levelname, vars(record)["file"]) for record in caplog.records] == [("WARNING", str(newest))]

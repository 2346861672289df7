"""The log of a released version gives the same table today, so agents of both releases can be in one cluster."""

from __future__ import annotations

import pytest

from agent.runtable.table import Table, unpack_run
from tests.releases.logs import RELEASES, kept, play

pytestmark = pytest.mark.system


@pytest.mark.parametrize("release", RELEASES)
def test_every_log_of_a_release_gives_the_codes_the_records_and_the_table_of_then(release: str) -> None:
    logs = kept(release)
    assert len(logs) > 500
    for then in logs:
        now = play(then.log, then.first)
        assert now.codes == then.codes
        assert [*map(unpack_run, now.records)] == [*map(unpack_run, then.records)]
        rows, expected = Table.load([now.table]).rows, Table.load([then.table]).rows
        if rows.level >= 20 and RELEASES.index(release) < RELEASES.index("0.24.0"):
            # A cluster gets there only without agents of that release.
            expected.task_runs_since_ms = rows.task_runs_since_ms
        if rows.level >= 21 and RELEASES.index(release) <= RELEASES.index("0.24.0"):
            expected.doubts_since_ms = rows.doubts_since_ms  # likewise
        assert rows == expected


@pytest.mark.parametrize(("release", "counted"), [("0.23.0", 1178808), ("0.25.0", 1763112), ("0.27.0", 2470292)])
def test_tables_take_as_many_bytes_as_their_release_has_counted(release: str, counted: int) -> None:
    """The agents of a mixed cluster must agree on whether the table is full, whatever fields the rows have gained."""
    assert sum(Table.load([then.table]).bytes_used for then in kept(release)) == counted

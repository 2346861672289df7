"""An agent reports its election time. It refuses to start if that time is too long for the cluster's leases."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.errors import ConfigError
from tests.api.harness import in_loop
from tests.daemon.whole_agent import running


@in_loop
async def test_an_election_time_must_fit_the_leases_of_an_existing_cluster(tmp_path: Path) -> None:
    async with running(tmp_path, lease_ttl_s=10, election_time_s=1.0) as daemon:
        assert [row.election_ms for row in daemon.replica.table.rows.agents.values()] == [1000]
    with pytest.raises(ExceptionGroup) as caught:
        async with running(tmp_path, election_time_s=2.0):
            pass
    assert caught.group_contains(ConfigError, match="--ttl 20")
    async with running(tmp_path) as daemon:
        await daemon.replica.caught_up()
        while any(row.election_ms for row in daemon.replica.table.rows.agents.values()):
            await daemon.replica.changed()

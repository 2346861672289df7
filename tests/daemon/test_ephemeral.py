"""Where an ephemeral agent may start, and which cluster accepts it."""

from __future__ import annotations

import asyncio
import resource
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from agent.backup import restore, salvage
from agent.cluster import ephemeral_dir, open_files
from agent.cluster.bootstrap.bootstrap import JoinEphemeral
from agent.cluster.bootstrap.messages import Founder
from agent.cluster.rpc import Sender
from agent.config.settings import AgentConfig, SettingsError
from agent.config.sources import LoadedSettings
from agent.daemon.bootstrap import enter
from agent.daemon.components import build
from agent.errors import ConfigError, PrimeError, Refusal
from agent.preflight import files
from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.rows.model import Limits
from tests.api.harness import in_loop
from tests.e2e.ports import free_ports
from tests.framework.effort import effort
from tests.transport.harness import envelope
from transport.zmq import CurveKey, Transport


@pytest.mark.parametrize(("join", "expect"), [((), 0), (("127.0.0.1:1",), 1)])
def test_it_cannot_found_a_cluster(tmp_path: Path, join: tuple[str, ...], expect: int) -> None:
    with pytest.raises(SettingsError) as caught:
        AgentConfig(data_dir=tmp_path, ephemeral=True, join=join, bootstrap_expect=expect, cluster_key="key")
    assert [fault.fields[0] for fault in caught.value.faults] == ["ephemeral"]


def test_neither_kind_of_agent_uses_the_directory_of_the_other_p9(tmp_path: Path) -> None:
    restore.init(tmp_path / "voter", None)
    before = sorted((tmp_path / "voter").rglob("*"))
    with pytest.raises(ConfigError), ephemeral_dir.renewed(tmp_path / "voter"):
        pass
    assert sorted((tmp_path / "voter").rglob("*")) == before
    with ephemeral_dir.renewed(tmp_path / "brief"), pytest.raises(ConfigError):
        ephemeral_dir.check(tmp_path / "brief", ephemeral=False)


def test_no_cluster_is_recovered_from_its_directory_p1(tmp_path: Path) -> None:
    restore.init(tmp_path, None)
    (tmp_path / ephemeral_dir.MARKER).write_text("1")
    with pytest.raises(PrimeError, match="an ephemeral agent"):
        salvage.inspect(tmp_path)


def test_config_check_reports_the_directory_of_the_other_kind(tmp_path: Path) -> None:
    with ephemeral_dir.renewed(tmp_path):
        settings = SimpleNamespace(config=AgentConfig(data_dir=tmp_path), where=str)
    assert any("--ephemeral" in found.message for found in files.data(cast("LoadedSettings", settings)))


def test_a_directory_is_renewed_with_a_higher_epoch_but_not_under_a_running_agent_p3(tmp_path: Path) -> None:
    with ephemeral_dir.renewed(tmp_path) as first:
        for name in ("identity.json", "history.db-wal", "journal.db"):
            (tmp_path / name).touch()
        with pytest.raises(ConfigError), ephemeral_dir.renewed(tmp_path):
            pass
        assert (tmp_path / "identity.json").exists()
    with ephemeral_dir.renewed(tmp_path) as second:
        assert second > first
        assert {file.name for file in tmp_path.iterdir()} == {"ephemeral", "first-start", "journal.db"}


@in_loop
async def test_it_is_accepted_only_within_the_limits_p12(tmp_path: Path) -> None:
    config = AgentConfig(data_dir=tmp_path / "a", http="127.0.0.1:0", bind="127.0.0.1:0", executors=("mock",))
    restore.init(config.data_dir, None)
    request = JoinEphemeral(Founder("brief", 7, f"127.0.0.1:{free_ports(1)[0]}"), "1", levels.NEWEST, 3)
    async with AsyncExitStack() as stack:
        daemon = await build(await enter(config, stack), stack)
        group = await stack.enter_async_context(asyncio.TaskGroup())
        for loop in (daemon.replica.run_forever(), daemon.divergence_monitor.run_forever()):
            stack.callback(group.create_task(loop).cancel)
        replica = daemon.replica
        await replica.caught_up()

        async def refusal() -> str:
            with pytest.raises(Refusal) as refused:
                await daemon.let_in(Sender(7, outsider=True), request)
            return refused.value.code

        await replica.propose(c.AgentUp(replica.clock_ms(), daemon.describe()))
        await replica.propose(c.SetLimits(replica.clock_ms(), Limits(agents_max=1)))
        assert await refusal() == "table_full"
        await replica.propose(c.SetLimits(replica.clock_ms(), Limits()))
        await daemon.let_in(Sender(7, outsider=True), request)
        row = replica.table.rows.agents["brief"]
        assert (row.ephemeral, row.epoch) == (True, 3)


@in_loop
async def test_an_agent_has_sockets_and_files_for_as_many_peers_as_it_allows_p12() -> None:
    limit, peers = resource.getrlimit(resource.RLIMIT_NOFILE), open_files.agents_allowed(0) - 1
    peers = min(peers, effort(short=200, long=1000))  # 171 exceed the default of ZeroMQ
    keys = [CurveKey.of_cluster(bytes([number]) * 32) for number in (1, 2)]  # as during a rotation
    silent = f"127.0.0.1:{free_ports(1)[0]}"
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(1024, limit[1]), limit[1]))
    transport = Transport(envelope(1), keys, lambda _frames: None)
    try:
        open_files.reserve(peers)
        for peer in range(peers):
            transport.connect(2 + peer, silent)
        assert len(list(Path("/proc/self/fd").iterdir())) > 6 * peers
    finally:
        transport.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, limit)

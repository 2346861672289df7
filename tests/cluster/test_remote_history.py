"""An agent without a history gets the results of one that has it (P6)."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from agent.cluster import remote_history
from agent.cluster.remote_history import REMOTE, RemoteHistory, serve_history
from agent.store.errors import HistoryError
from agent.store.history.history import START, History, RunFilter
from tests.cluster.replicas import cluster, finish
from tests.framework.virtual_time import in_virtual_time
from tests.runtable.builders import START_MS

LOCAL = {  # writes, and what only concerns the file of this agent
    *("used_bytes", "thin_out", "at", "positions_after", "list_among"),
    *("open", "close", "append", "after", "pruned", "prune", "covered_index", "set_covered", "check_covers"),
    *("gaps", "missing", "note_missing", "fill", "give_up"),
}
JOBS = [("p", "j")]
QUERIES: dict[str, tuple[Any, ...]] = {
    "get": ("r3",),
    "find": ("r", 3),
    "find_pipelines": ("", 3),
    "runs_of": ("none",),
    "list": (RunFilter(project="p"), 4),
    "last": (),
    "part": (START, 1000, 1 << 20),
    "tail": (START, 2),
    "thinned_until_ms": (RunFilter(project="p", job="j"), START_MS),
    "newest": (JOBS, 2),
    "durations": (JOBS, 2),
    "run_of_tick": ("p", "j", START_MS, "success"),
    "runs_of_ticks": ("p", "j", {START_MS}, "success"),
    "summaries": (RunFilter(project="p"), 4),
    "summaries_after": (START, 9),
    "counts": (0, 3_600_000),
    "among": (["r1", "r2", "other"], (("p", ""),)),
}


def test_each_method_of_the_history_is_either_remote_or_known_to_be_local() -> None:
    assert {name for name in dir(History) if not name.startswith("_")} - LOCAL == REMOTE == QUERIES.keys()


@in_virtual_time
async def test_each_query_has_the_result_of_a_durable_agent_while_one_responds_p6(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote_history, "PAGE_RUNS", 3)
    async with cluster(tmp_path) as one:
        leader = await finish(await one.leader(), *(f"r{number}" for number in range(5)))
        asking, away = (member for member in one.up if member is not leader)
        await away.stop()
        serve_history(leader.replica, leader.calls)
        with closing(RemoteHistory.open(tmp_path / "empty.db")) as history:
            assert isinstance(history, RemoteHistory)
            history.connect(asking.replica, asking.calls)
            await asking.replica.wait_applied(leader.replica.applied_index, 20)
            for name, arguments in QUERIES.items():
                result = await asyncio.to_thread(getattr(history, name), *arguments)
                assert result == getattr(leader.history, name)(*arguments), name
            for within, count in (((("p", ""),), 5), ((("p", "other"), ("q", "")), 0)):
                runs, _cursor = await asyncio.to_thread(history.list, RunFilter(within=within), 9)
                counts = await asyncio.to_thread(history.counts, 0, 3_600_000, None, within)
                assert len(runs) == sum(step[2] for step in counts) == count
            await leader.stop()
            with pytest.raises(HistoryError):
                await asyncio.to_thread(history.get, "r3")

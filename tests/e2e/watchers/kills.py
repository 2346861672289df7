"""The faults of a job `ship` and its watcher on three agents, and the check that each event got one run."""

from __future__ import annotations

import os
import signal
from collections import defaultdict
from collections.abc import Collection
from typing import Any, Final

from tests.e2e.cluster import Cluster, Member
from tests.e2e.watchers.shop import Shop
from tests.framework.effort import effort
from tests.framework.waiting import until

FAULTS: Final = effort(short=("watcher", "both"), long=("watcher", "agent", "watcher", "leader", "both") * 2)


def attempt_of(shop: Shop) -> tuple[str, Any]:
    run = shop.agent.run(shop.watchers()["ship"]["run"])
    return run["id"], run["instances"][0]["attempts"][-1]


def inject(fault: str, three: Cluster, shop: Shop, pid: int) -> Member | None:
    """Kill the watcher's process or an agent, and return that agent."""
    run_id, attempt = attempt_of(shop)
    (home,) = (one for one in three.up if one.id == attempt["agent"])
    if fault == "watcher":
        os.kill(pid, signal.SIGKILL)
        until(lambda: attempt_of(shop)[1] != attempt, "the attempt ends")
        if attempt["number"] > 1 or not effort(short=False, long=True):
            shop("run", "cancel", run_id)  # the next run starts sooner than a retry
        return None
    victim = three.others(home)[0] if fault == "leader" else home
    three.transfer(three.others(home)[0] if fault == "agent" else victim, through=home)
    shop.agent = three.others(victim)[0]
    victim.kill()
    if victim is home:
        until(lambda: attempt_of(shop)[1]["agent"] != home.id, "the watcher moves", 120)
    return victim


def check_one_run_each(shop: Shop, events: Collection[object]) -> list[Any]:
    """Wait for the events, and check the run IDs that their tasks wrote (P2). Return the runs."""
    until(lambda: {event for event, _run in shop.written("ship")} == set(events), "each event is shipped", 300)
    runs = shop.wait_runs("ship", "success", len(events))
    run_ids = defaultdict(set)
    for event, run_id in shop.written("ship"):
        run_ids[event].add(run_id)
    assert {event: len(ids) for event, ids in run_ids.items()} == dict.fromkeys(events, 1)
    assert set().union(*run_ids.values()) == {run["id"] for run in runs} == {run["id"] for run in shop.runs("ship")}
    return runs

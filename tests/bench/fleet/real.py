"""Measurements of real agents that share this host. Counting packets needs `ss` from iproute2."""

from __future__ import annotations

import re
import subprocess
import time
from collections import Counter
from statistics import mean

from tests.framework.waiting import until

SETTLE_S = 31  # a new agent keeps its connections to the `join` addresses for 30 s
COUNT_S = 15
SLEEP_S = 10
SLOTS = 2  # of each agent
ROUNDS = 6  # of tasks in each slot
ON_WORKERS = "metadata: {scheduler: {constraints: {kind: worker}}}\n"


def extra_packets(fleet, agents):
    """Return how many more packets a second the idle leader sends than a follower. That cancels out ZeroMQ's pings."""
    fleet.grow_to(agents - len(fleet.voters))
    fleet.wait_ready()
    time.sleep(SETTLE_S)
    leader = fleet.leader(among=fleet.voters)
    before, began_s = _packets_by_pid(fleet), time.monotonic()
    time.sleep(COUNT_S)
    sent, took_s = _packets_by_pid(fleet) - before, time.monotonic() - began_s
    assert fleet.leader(among=fleet.voters) is leader, "the leader changed; use a quieter machine"
    followers = [sent[voter.pid] for voter in fleet.voters if voter is not leader]
    return (sent[leader.pid] - mean(followers)) / took_s


def _packets_by_pid(fleet):
    ports = [member.address.rpartition(":")[2] for member in fleet.members]
    between_agents = " or ".join(f"{side} = :{port}" for port in ports for side in ("sport", "dport"))
    listing = subprocess.check_output(["ss", "-tinpHO", "state", "established", f"( {between_agents} )"], text=True)
    packets = Counter()
    for pid, count in re.findall(r"pid=(\d+).*data_segs_out:(\d+)", listing):
        packets[int(pid)] += int(count)
    return packets


def throughput(fleet, workers):
    """Return two rates in tasks per second, from the times that the tasks wrote.

    The sustained rate counts from the end of the first round. The overall rate also includes the ramp-up, in which the
    runs are submitted and every new worker starts its supervisor.
    """
    fleet.grow_to(workers)
    fleet.wait_ready()
    slots = workers * SLOTS
    job, runs = f"sleep-{workers}", slots * ROUNDS
    starts, ends = fleet.root / f"{job}.starts", fleet.root / f"{job}.ends"
    ends.touch()
    leader = fleet.leader(among=fleet.voters)
    leader.apply(job, f"date +%s.%N >> {starts}\nsleep {SLEEP_S}\ndate +%s.%N >> {ends}", extra=ON_WORKERS)
    for number in range(runs):
        leader.submit(job, f"{job}-{number}")
    until(lambda: len(_times(ends)) >= runs, "all tasks end", 300, every_s=0.5)
    ends_s = _times(ends)
    sustained = (runs - slots) / (mean(ends_s[-slots:]) - mean(ends_s[:slots]))
    return {"sustained": sustained, "overall": runs / (ends_s[-1] - _times(starts)[0])}


def _times(file):
    return sorted(map(float, file.read_text().split()))

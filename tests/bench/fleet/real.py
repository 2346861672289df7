"""Measurements of real agents that share this host. Counting packets needs `ss` from iproute2."""

from __future__ import annotations

import re
import subprocess
import time
from collections import Counter

from tests.framework.waiting import until

SETTLE_S = 31  # a new agent keeps its connections to the `join` addresses for 30 s
COUNT_S = 15
SLEEP_S = 10
SLOTS = 2  # of each agent
ROUNDS = 3  # of tasks in each slot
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
    return (sent[leader.pid] - sum(followers) / len(followers)) / took_s


def _packets_by_pid(fleet):
    ports = [member.address.rpartition(":")[2] for member in fleet.members]
    between_agents = " or ".join(f"{side} = :{port}" for port in ports for side in ("sport", "dport"))
    listing = subprocess.check_output(["ss", "-tinpHO", "state", "established", f"( {between_agents} )"], text=True)
    packets = Counter()
    for pid, count in re.findall(r"pid=(\d+).*data_segs_out:(\d+)", listing):
        packets[int(pid)] += int(count)
    return packets


def throughput(fleet, workers):
    """Return the tasks per second from the first start to the last end, by the times that the tasks wrote."""
    fleet.grow_to(workers)
    fleet.wait_ready()
    job, runs = f"sleep-{workers}", workers * SLOTS * ROUNDS
    written = fleet.root / job
    written.touch()
    note = f"date +%s.%N >> {written}"
    leader = fleet.leader(among=fleet.voters)
    leader.apply(job, f"{note}\nsleep {SLEEP_S}\n{note}", extra=ON_WORKERS)
    for number in range(runs):
        leader.submit(job, f"{job}-{number}")
    until(lambda: len(written.read_text().split()) >= 2 * runs, "all tasks end", 300, every_s=0.5)
    times_s = [float(line) for line in written.read_text().split()]
    return runs / (max(times_s) - min(times_s))

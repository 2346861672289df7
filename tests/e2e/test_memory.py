"""Real agents never run more than their `task-memory`, judged by what the tasks record."""

from collections import Counter

import pytest

from agent.client.client import path
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, submit, wait_final
from tests.framework.waiting import until

pytestmark = [pytest.mark.failover, pytest.mark.timeout(240)]

DECLARED_GI = 4
# An attempt works inside its agent's data directory, so the path tells which agent ran it.
WORK = """
echo "+{size} $PWD" >> {root}/evidence
while [ ! -e {root}/gate ]; do sleep 0.2; done
sleep 0.3
echo "-{size} $PWD" >> {root}/evidence
"""


@pytest.fixture
def three(tmp_path):
    cluster = Cluster(tmp_path, failover=True)
    for member in cluster.members:
        member.options += ("--task-memory", f"{DECLARED_GI}Gi", "--slots", "8")
    try:
        cluster.start()
        yield cluster
    finally:
        (tmp_path / "gate").touch()
        cluster.stop()


def peaks_gi(three, lines):
    """Return the highest sum of requests that ran at once on each agent."""
    current = Counter()
    peaks = Counter()
    for line in lines:
        change, folder = line.split(maxsplit=1)
        (name,) = (member.name for member in three.members if folder.startswith(str(member.data_dir)))
        current[name] += int(change)
        peaks |= current
    return list(peaks.values())


def test_tasks_stay_within_the_declared_memory_across_failovers(three, tmp_path):
    evidence = tmp_path / "evidence"
    evidence.touch()
    first = three.members[0]
    client = three.client()
    for size in (1, 3, 4):
        request = f"metadata: {{resource: {{request: {{memory: {size}Gi}}}}}}\n"
        first.apply(f"size{size}", WORK.format(size=size, root=tmp_path), extra=request)
    runs = [submit(first.client(), f"size{size}", f"run{at}") for at, size in enumerate([4, 4, 4, *[1, 3, 1, 4] * 6])]

    def lines():
        return evidence.read_text().splitlines()

    until(lambda: len(lines()) >= 3, "all agents are full")
    until(lambda: prime("cluster", "status", "--host", first.url).out.count("4Gi/4Gi") == 3, "the status shows it")
    explained = str(first.client().get(path("runs", runs[-1], "explain")))
    assert any(holder in explained for holder in runs[:3])
    metrics = dict(line.rsplit(maxsplit=1) for line in b"".join(first.client().text("/metrics")).decode().splitlines())
    assert float(metrics["prime_task_memory_reserved_bytes"]) == float(metrics["prime_task_memory_bytes"]) == 4 * 2**30

    three.replace_leader()  # while all memory is held
    (tmp_path / "gate").touch()
    until(lambda: len(lines()) >= 12, "more tasks start")
    three.replace_leader()  # while tasks are being assigned

    assert {wait_final(client, run)["state"] for run in runs} == {"success"}
    assert len(lines()) == 2 * len(runs)
    assert peaks_gi(three, lines()) == [DECLARED_GI] * 3

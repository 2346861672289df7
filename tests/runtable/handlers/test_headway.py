"""In a repair, a producer of large values stays close to its readers, and never waits for them in vain."""

import random

import pytest

from agent.leader.repairs.reconciler import Reconciler
from agent.runtable.rows.model import Reason
from tests.runtable.repairing import Repairing, Source, _result, repaired

HOURS = range(12)


@pytest.mark.parametrize(("parallel", "at_once", "failing"), [(1, 0, ""), (3, 0, ""), (3, 1, ""), (2, 1, "b1")])
def test_at_most_parallel_values_of_each_producer_are_unread(parallel, at_once, failing):
    d, rng, ended = Repairing(), random.Random(parallel), []
    d.begin("a", "b", "c")
    d.repair(repaired("a", *HOURS), repaired("b", *HOURS), repaired("c", *HOURS, at_once=at_once), parallel=parallel)
    reconciler = Reconciler(Source(d.table, {"c": ["a", "b"]}), {("p", "a"), ("p", "b")})
    d.proposals = lambda: _result(reconciler.proposals(d.table, d.now_ms, d.table.rows.results_count))
    while going := d.lead():
        for job in "ab":
            read = sum(name[0] == "c" for name in ended) + bool(failing)
            assert sum(name[0] == job for name in (*going, *ended)) - read <= parallel
        ended.append(rng.choice(going))
        d.finish(ended[-1], Reason.EXIT_CODE if ended[-1] == failing else None)
    assert len(ended) == len({*ended}) == 3 * len(HOURS) - bool(failing)

"""In a repair, a producer of large values stays close to its readers, and never waits for them in vain."""

import random

import pytest

from agent.days.reconciler.headway import Stock
from agent.days.reconciler.reconciler import Reconciler
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.rows.model import Reason
from agent.util.value_file import Held
from tests.runtable.hourly import at
from tests.runtable.repairing import Repairing, Source, _result, repaired

HOURS = range(12)


@pytest.mark.parametrize(("parallel", "at_once", "failing"), [(1, 0, ""), (3, 0, ""), (3, 1, ""), (2, 1, "b1")])
def test_at_most_parallel_values_of_each_producer_are_unread(parallel, at_once, failing):
    d, rng, ended = Repairing(), random.Random(parallel), []
    d.begin("a", "b", "c")
    d.repair(repaired("a", *HOURS), repaired("b", *HOURS), repaired("c", *HOURS, at_once=at_once), parallel=parallel)
    reconciler = Reconciler(Source(d.table, {"c": ["a", "b"]}), lambda: Stock({}, {("p", "a"): 1, ("p", "b"): 1}, 99))
    d.proposals = lambda: _result(reconciler.proposals(d.table, d.now_ms, d.table.rows.results_count))
    while going := d.lead():
        for job in "ab":
            read = sum(name[0] == "c" for name in ended) + bool(failing)
            assert sum(name[0] == job for name in (*going, *ended)) - read <= parallel
        ended.append(rng.choice(going))
        d.finish(ended[-1], Reason.EXIT_CODE if ended[-1] == failing else None)
    assert len(ended) == len({*ended}) == 3 * len(HOURS) - bool(failing)


@pytest.mark.parametrize("room", [3, 4, 8])
def test_a_chain_stays_within_a_room_that_is_smaller_than_parallel(room):
    d, rng, ended = Repairing(), random.Random(room), []
    d.begin("a", "b", "c")
    d.repair(*(repaired(job, *HOURS) for job in "abc"), parallel=10)

    def stock():
        values = {("p", "a"): {}}
        for name in (name for name in ended if name[0] != "c"):
            held = Held("", "p", "n", name[0], "", at(int(name[1:])), d.now_ms, 1)
            values.setdefault(("p", held.job), {})[name] = held
        return Stock(values, dict.fromkeys(values, 1), room, ChangeList())

    reconciler = Reconciler(Source(d.table, {"b": ["a"], "c": ["b"]}), stock)
    d.proposals = lambda: _result(reconciler.proposals(d.table, d.now_ms, d.table.rows.results_count))
    while going := d.lead():
        assert sum(name[0] != "c" for name in (*going, *ended)) - sum(name[0] != "a" for name in ended) <= room
        ended.append(rng.choice(going))
        d.finish(ended[-1])
    assert len(ended) == 3 * len(HOURS)

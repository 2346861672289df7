"""P5 with restores, other clusters and upgrades: a run is either mirrored, or the mirror reports an error."""

from contextlib import ExitStack, closing
from urllib.parse import urlsplit

import pytest

from agent.store.errors import MirrorError
from agent.store.history.history import START, History
from agent.store.mirror.mirror import Mirror
from tests.store.mirrors import NOON_MS, decode, ended, query, url, writer

pytestmark = pytest.mark.system

__all__ = ["url"]  # a fixture: each test runs against SQLite and PostgreSQL


@pytest.fixture
def history_of(tmp_path):
    """Return a function that creates a history with the runs NAME1, NAME2 and so on."""
    with ExitStack() as stack:

        def create(name, runs):
            history = stack.enter_context(closing(History.open(tmp_path / f"{name}.db")))
            history.append([ended(index, run_id=f"{name}{index}") for index in range(1, runs + 1)])
            return history

        yield create


def step(url, history, *, may_migrate=True, **fields):
    """Write a batch. Without `may_migrate`, it leaves the first schema, like a role that cannot alter tables."""
    mirror = Mirror(url, decode)
    mirror._may_alter = may_migrate
    return mirror.step(history, writer(**fields)).mirrored


def watermark(url, **fields):
    follower = Mirror(url, decode)
    follower.read_watermark(writer(**fields))
    return follower.status().watermark


def runs_in_order(url):
    return [run for (run,) in query(url, "SELECT run_id FROM prime_runs ORDER BY generation, log_index, ordinal")]


def schema(url):
    return query(url, "SELECT max(version) FROM prime_schema")[0][0]


@pytest.mark.parametrize("earlier_generation", [1, 2, 3])
def test_p5_a_later_restore_continues_the_mirror_and_fences_out_the_earlier_one(url, history_of, earlier_generation):
    earlier, later = history_of("a", 2), history_of("b", 3)
    earlier.append([ended(9, run_id="unfinished", state="failed")])
    later.append([ended(4, run_id="unfinished")])
    step(url, earlier, generation=earlier_generation, generation_ms=100, term=9)
    assert watermark(url, generation=2, generation_ms=200) == START
    assert [step(url, later, generation=2, generation_ms=200) for _ in range(2)] == [4, 0]
    assert watermark(url, generation=2, generation_ms=200) == (4, 0)
    with pytest.raises(MirrorError, match="UPDATE prime_fence"):
        step(url, earlier, generation=earlier_generation, generation_ms=100, term=10)
    assert runs_in_order(url) == ["a1", "a2", "b1", "b2", "b3", "unfinished"]
    assert query(url, "SELECT DISTINCT state FROM prime_runs") == [("success",)]


@pytest.mark.parametrize("is_migrated", [True, False])
@pytest.mark.parametrize("runs", [1, 3])
def test_p5_another_cluster_writes_nothing_until_the_printed_statement_is_run(url, history_of, is_migrated, runs):
    old, new = history_of("a", 2), history_of("b", runs)
    step(url, old, term=5, may_migrate=is_migrated)
    fence = query(url, "SELECT * FROM prime_fence")
    for term in (1, 9):
        with pytest.raises(MirrorError) as refused:
            step(url, new, cluster="c2", term=term)
    assert query(url, "SELECT * FROM prime_fence") == fence
    query(url, str(refused.value).split("`")[1])
    step(url, new, cluster="c2")
    assert runs_in_order(url) == ["a1", "a2", *["b1", "b2", "b3"][:runs]]
    with pytest.raises(MirrorError, match="c2"):
        step(url, old, term=5, may_migrate=is_migrated)
    with pytest.raises(MirrorError, match="c2"):
        watermark(url)


def test_p5_runs_pruned_before_a_takeover_are_recorded_as_a_gap(url, history_of):
    step(url, history_of("a", 5))
    new = history_of("b", 2)
    new.prune(now_ms=2 * NOON_MS, keep_ms=0)
    query(url, "UPDATE prime_fence SET generation = 0")
    step(url, new, cluster="c2")
    assert query(url, "SELECT generation, from_index, to_index FROM prime_gaps") == [(2, 0, 2)]


@pytest.mark.parametrize("leader_has", ["all runs", "pruned them", "a gap"])
def test_the_migration_keeps_rows_and_watermark(url, history_of, leader_has):
    history = history_of("a", 2)
    step(url, history, may_migrate=False)
    rows = query(url, "SELECT * FROM prime_runs")
    assert (schema(url), watermark(url)) == (1, (2, 0))
    if leader_has == "pruned them":
        history.prune(now_ms=2 * NOON_MS, keep_ms=0)
    elif leader_has == "a gap":
        history = history_of("b", 1)
        history.note_missing(1, 2)
    assert step(url, history) == 0
    assert (schema(url), watermark(url)) == (2, (2, 0))
    assert query(url, "SELECT * FROM prime_runs") == rows


def test_p5_a_second_restore_is_recognised_during_the_migration(url, history_of):
    step(url, history_of("a", 2), generation=2, generation_ms=100, term=9, may_migrate=False)
    step(url, history_of("b", 3), generation=2, generation_ms=200)
    assert runs_in_order(url) == ["a1", "a2", "b1", "b2", "b3"]


@pytest.mark.parametrize("url", ["postgresql"], indirect=True)
def test_a_role_that_cannot_migrate_keeps_writing_and_warns_once(url, history_of, caplog):
    history = history_of("a", 1)
    step(url, history, may_migrate=False)
    query(url, "CREATE ROLE rows_only LOGIN PASSWORD 'x'; GRANT ALL ON ALL TABLES IN SCHEMA public TO rows_only")
    parts = urlsplit(url)
    mirror = Mirror(parts._replace(netloc=f"rows_only:x@{parts.netloc.rpartition('@')[2]}").geturl(), decode)
    try:
        history.append([ended(2)])
        assert [mirror.step(history, writer()).mirrored for _ in range(2)] == [1, 0]
    finally:
        query(url, "DROP OWNED BY rows_only; DROP ROLE rows_only")
    assert schema(url) == 1
    assert [record.levelname for record in caplog.records].count("WARNING") == 1

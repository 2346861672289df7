"""The dependencies between jobs that write a resource and jobs that read it."""

from __future__ import annotations

import random
from itertools import islice, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.indexes import job_graph
from agent.runtable.indexes.dependencies import JobKey, in_order
from agent.runtable.indexes.job_graph import INFERRED_MAX, JobGraph
from agent.runtable.indexes.writers import Writers
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job, JobResources, TableRead
from agent.runtable.table import Table
from agent.util.graphs import circle
from tests.runtable.builders import START_MS, Driver

pytestmark = pytest.mark.system


def job(*written: str, interval: str = "@daily") -> Job:
    named = tuple(Dependency(DependencyKind.JOB, "p", name) for name in written)
    return Job("n", "hash", "o", "", interval, "sql", 1, named)


def graph(jobs: dict[str, Job], **resources: str) -> JobGraph:
    """resources: what each job writes and reads, such as `b="t < s u"`; jobs that are not named have a schedule."""
    rows = {name: JobResources(*_split(text)) for name, text in resources.items()}
    return JobGraph({"p": {**dict.fromkeys(rows, job()), **jobs}}, {"p": rows})


def _split(text: str) -> tuple[str, tuple[str, ...]]:
    destination, _, sources = text.partition("<")
    return destination.strip(), tuple(sources.split())


def names(keys: object) -> str:
    assert isinstance(keys, tuple | list)
    return " ".join(name for _project, name in keys)


def test_who_writes_a_resource_is_upstream_of_who_reads_it_in_any_project() -> None:
    jobs = {"p": {"reader": job("named")}, "q": {"one": job(), "two": job()}}
    wrote, other = JobResources("t", ("u",)), JobResources("t")
    found = JobGraph(jobs, {"p": {"reader": JobResources("x", ("t", "nobody"))}, "q": {"one": wrote, "two": other}})
    assert found.upstreams(("p", "reader")) == (("p", "named"), ("q", "one"), ("q", "two"))
    assert found.inferred(("p", "reader")) == (("q", "one"), ("q", "two"))
    assert found.downstreams(("q", "two")) == [("p", "reader")]
    assert found.resource(("p", "reader"), ("q", "one")) == "t"
    assert found.resource(("p", "reader"), ("p", "named")) == ""
    for unknown in (("p", "nobody"), ("z", "z")):
        assert list(found.upstreams(unknown)) == list(found.inferred(unknown)) == list(found.unscheduled(unknown)) == []


def test_a_job_does_not_wait_for_itself_and_for_a_written_dependency_once() -> None:
    found = graph({"b": job("a")}, a="t < t", b="x < t x")
    assert names(found.upstreams(("p", "a"))) == ""
    assert names(found.upstreams(("p", "b"))) == "a"
    assert names(found.inferred(("p", "b"))) == ""


def test_a_writer_without_a_schedule_is_never_awaited() -> None:
    found = graph({"a": job(interval="")}, a="t", b="< t", c="t")
    assert names(found.upstreams(("p", "b"))) == "c"
    assert names(found.unscheduled(("p", "b"))) == "a"
    assert names(found.downstreams(("p", "a"))) == ""


def test_the_alphabetically_last_inferred_dependency_of_a_circle_does_not_count() -> None:
    found = graph({"c": job("b")}, a="ta < tc", b="tb < ta", c="tc < tb", d="td < tc")
    assert found.dropped == {(("p", "b"), ("p", "a"))}  # c depends on b by its spec
    (circle_,) = found.circles
    assert names(circle_.jobs) == "b a c b"
    assert circle_.resources == ("ta", "tc", "")
    assert all(name in circle_.text("q") for name in ("p/a", "p/b", "p/c", "ta", "tc"))
    assert "p/" not in circle_.text("p")
    assert [names(found.upstreams(("p", name))) for name in "abcd"] == ["c", "", "b", "c"]


def test_too_many_entangled_jobs_lose_all_their_inferred_dependencies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_graph, "CIRCLE_EDGES_MAX", 2)
    found = graph({}, a="ta < tb tc", b="tb < tc", c="tc < ta", d="td < ta")
    assert len(found.dropped) == 4
    assert found.circles == ()
    assert names(found.upstreams(("p", "d"))) == "a"


def test_circles_are_reported_up_to_a_number_p12(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_graph, "CIRCLES_MAX", 1)
    found = graph({}, a="ta < tb", b="tb < ta", c="tc < td", d="td < tc")
    assert (len(found.dropped), len(found.circles)) == (2, 1)


def test_a_resource_with_many_writers_is_bounded_p12() -> None:
    rows = {f"j{number:04}": "t < t" for number in range(500)}
    found = graph({"m": job(interval="")}, m="x < t", **rows)
    assert len(found.upstreams(("p", "m"))) == INFERRED_MAX


# -- by the rules of a dialect -----------------------------------------------------------------------------------------


def ruled(jobs: dict[str, Job] | None = None, **resources: str) -> JobGraph:
    """Like `graph`, with rows that have the rules. The first of several destinations is that of the first value."""
    rows = {}
    for name, text in resources.items():
        written, sources = _split(text)
        first, *others = written.split() or [""]
        reads = tuple(TableRead(source, any_case=True) for source in sources)
        rows[name] = JobResources(first, sources, (first, *others) if others else (), reads)
    return JobGraph({"p": {**dict.fromkeys(rows, job()), **(jobs or {})}}, {"p": rows})


def test_only_a_reader_with_rules_finds_further_writers() -> None:
    rows = {
        "old_reader": JobResources("", ("a", "B", "c2")),
        "new_reader": JobResources("", ("a", "B"), reads=tuple(TableRead(name, True) for name in ("a", "B", "c2"))),
        "a": JobResources("a", (), ("a1", "a2")),
        "b": JobResources("b"),
        "c": JobResources("c1", (), ("c1", "c2")),
    }
    found = JobGraph({"p": dict.fromkeys(rows, job())}, {"p": rows})
    assert names(found.upstreams(("p", "old_reader"))) == "a"
    assert names(found.upstreams(("p", "new_reader"))) == "a b c"
    assert [found.resource(("p", "new_reader"), ("p", name)) for name in "abcd"] == ["a", "b", "c2", ""]


def test_a_wildcard_finds_neither_its_own_job_nor_a_writer_twice() -> None:
    found = ruled({"r": job("named"), "m": job(interval="")}, r="t_all < t_… t_a", a="t_a t_b", named="t_c", m="t_m")
    assert names(found.upstreams(("p", "r"))) == "named a"
    assert names(found.unscheduled(("p", "r"))) == "m"
    assert [found.resource(("p", "r"), ("p", name)) for name in ("named", "m")] == ["t_c", "t_m"]


@pytest.mark.parametrize(("loose", "certain"), [("T_Z", "t_a"), ("t_…", "t_a"), ("t_…", "T_A")])
def test_a_circle_loses_its_least_certain_dependency(loose: str, certain: str) -> None:
    found = ruled(a=f"t_a < {loose}", z=f"t_z < {certain}")
    assert found.dropped == {(("p", "a"), ("p", "z"))}
    assert [one.resources for one in found.circles] == [("t_z", "t_a")]


def test_a_circle_is_reported_once_and_wildcards_entangle_only_themselves(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_graph, "CIRCLE_EDGES_MAX", 2)
    found = ruled(a="t_a < t_…", b="t_b < t_a t_…", c="t_c < t_b", x="x < y", y="y < x")
    assert [names(found.upstreams(("p", name))) for name in "abcxy"] == ["", "a", "b", "y", ""]
    assert (len(found.circles), names(sorted(found.entangled))) == (1, "a b")


def test_a_wildcard_with_many_writers_displaces_no_other_upstream_p12() -> None:
    found = ruled(r="< a_… z", z="z", **{f"j{number:03}": f"a_{number}" for number in range(300)})
    assert len(found.upstreams(("p", "r"))) == INFERRED_MAX
    assert ("p", "z") in found.upstreams(("p", "r"))


NAME = st.sampled_from(["t0", "T0", "t1", "T1", "t_*", "t_2026"])
READ = NAME | st.sampled_from(["t…", "t_20…"])
APPLIED = st.dictionaries(
    st.sampled_from("abcdef"),
    st.tuples(st.lists(NAME, min_size=1, max_size=2), st.lists(READ, max_size=3), st.booleans()),
)


@given(APPLIED)
def test_applying_jobs_again_removes_no_dependency_and_adds_only_their_own(
    rows: dict[str, tuple[list[str], list[str], bool]],
) -> None:
    old = {name: JobResources(wrote[0], tuple(read[:2])) for name, (wrote, read, _) in rows.items()}
    new = {
        name: JobResources(wrote[0], tuple(read[:2]), tuple(wrote), tuple(TableRead(one, True) for one in read))
        for name, (wrote, read, again) in rows.items()
        if again
    }
    jobs = {"p": dict.fromkeys(rows, job())}
    before, after = JobGraph(jobs, {"p": old}), JobGraph(jobs, {"p": old | new})
    assert circle(after.upstreams, [("p", name) for name in rows]) is None
    for name in rows:
        was, now = (set(one.upstreams(("p", name))) for one in (before, after))
        assert was <= now if name in new else was == now


# -- any graph ---------------------------------------------------------------------------------------------------------

TABLE = st.sampled_from(["", "t0", "t1", "t2", "t3", "t4"])
ROWS = st.dictionaries(
    st.sampled_from("abcdefg"), st.tuples(TABLE, st.lists(TABLE, max_size=3), st.lists(st.sampled_from("abcdefg")))
)


@given(ROWS, st.randoms())
def test_a_graph_has_no_circle_and_does_not_depend_on_the_order_of_applies(
    rows: dict[str, tuple[str, list[str], list[str]]], rng: random.Random
) -> None:
    jobs = {name: job(*{one for one in written if one < name}) for name, (_, _, written) in rows.items()}
    resources = {name: JobResources(wrote, tuple(read)) for name, (wrote, read, _) in rows.items()}
    found = JobGraph({"p": jobs}, {"p": resources})
    order = rng.sample(list(rows), len(rows))
    again = JobGraph({"p": {name: jobs[name] for name in order}}, {"p": {name: resources[name] for name in order}})
    keys: list[JobKey] = [("p", name) for name in rows]
    assert circle(found.upstreams, keys) is None
    assert len(in_order(found.upstreams, keys)) == len(keys)
    assert (found.dropped, found.circles) == (again.dropped, again.circles)
    for key in keys:
        assert found.upstreams(key) == again.upstreams(key)
        assert all(key in found.downstreams(upstream) for upstream in found.upstreams(key))
    for one in found.circles:
        assert one.jobs[0] == one.jobs[-1]
        links = list(pairwise(one.jobs))
        assert links[0] in found.dropped
        assert links[0] == max(edge for edge, resource in zip(links, one.resources, strict=True) if resource)


# -- changes -----------------------------------------------------------------------------------------------------------

NAMES = ["t0", "T0", "t1", '"t1"', "t2", "t1$x", "e_*", "e_2026", "e_202601", "e_*01", "e_2026_01", "e_*_01"]
KEYS = [(project, name) for project in "pqz" for name in "abcd"]


def any_resources(rng: random.Random) -> JobResources:
    read = rng.sample([*NAMES, "t…", "e_20…"], rng.randint(0, 2))
    return JobResources(
        rng.choice(["", *NAMES]),
        tuple(rng.sample(NAMES, rng.randint(0, 1))),
        tuple(sorted(rng.sample(NAMES, rng.choice([0, 0, 2])))),
        tuple(TableRead(name, rng.random() < 0.5, rng.random() < 0.5) for name in read),
    )


def edges(found: JobGraph) -> object:
    of_jobs = [(found.upstreams(key), found.downstreams(key), found.inferred(key)) for key in KEYS]
    return of_jobs, set(found.dropped), found.circles, set(found.entangled)


@pytest.mark.parametrize(("inferred_max", "edges_max"), [(2, 1000), (101, 4), (101, 1000)])
def test_an_updated_graph_equals_a_new_one_and_leaves_the_old_one_as_it_was(
    inferred_max: int, edges_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_graph, "INFERRED_MAX", inferred_max)
    monkeypatch.setattr(job_graph, "CIRCLE_EDGES_MAX", edges_max)
    rng, with_circles = random.Random(1), 0
    jobs: dict[str, dict[str, Job]] = {project: {} for project in "pqz"}
    resources: dict[str, dict[str, JobResources]] = {project: {} for project in "pqz"}
    found = JobGraph(jobs, resources)
    for _ in range(300):
        changed = rng.sample(KEYS, rng.randint(1, 3))
        for project, name in changed:
            written = [other for other in rng.sample("abcd", rng.randint(0, 1)) if other < name]
            jobs[project][name] = job(*written, interval=rng.choice(["", "@daily", "@daily"]))
            resources[project][name] = any_resources(rng)
            if rng.random() < 0.2:
                del jobs[project][name], resources[project][name]
        old, before = found, edges(found)
        found, new = found.updated(changed, {"z"}), JobGraph(jobs, resources, {"z"})
        assert edges(found) == edges(new)
        assert [found.unscheduled(key) for key in KEYS] == [new.unscheduled(key) for key in KEYS]
        assert edges(old) == before
        with_circles += bool(found.dropped)
    assert with_circles > 10


def test_a_change_examines_the_job_and_its_readers_and_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    rows = {f"j{n}": JobResources(f"t{n}", (), (), (TableRead(f"t{n - 1}"),)) for n in range(200)}
    found, searched = JobGraph({"p": dict.fromkeys(rows, job())}, {"p": rows}), []
    search = Writers.of
    monkeypatch.setattr(Writers, "of", lambda index, read: searched.append(read.name) or search(index, read))  # type: ignore[func-returns-value]
    rows["j7"] = JobResources("other", (), (), (TableRead("t2"),))
    found = found.updated([("p", name) for name in rows])
    assert sorted(searched) == ["t2", "t7"]
    assert (names(found.upstreams(("p", "j7"))), names(found.upstreams(("p", "j8")))) == ("j2", "")


# -- in the table ------------------------------------------------------------------------------------------------------


def test_a_graph_that_is_updated_in_steps_equals_a_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each apply turns the written dependencies around, so the states between two steps have circles."""
    monkeypatch.setattr("agent.runtable.table.GRAPH_STEP", 1)
    rng, driver = random.Random(1), Driver().found()
    table = driver.table
    assert not table.graph.circles
    for _ in range(100):
        order = rng.sample("abcd", 4)
        jobs = {name: job(*order[:place][-1:]) for place, name in enumerate(order)}
        rows = {name: any_resources(rng) for name in order}
        assert driver.say(c.ApplyJobs(START_MS, "p", dict(sorted(jobs.items())), rows)).ok
        steps = sum(1 for _step in islice(table.graph_steps(), rng.randint(0, 5)))
        assert table.is_behind == (steps < 4)
        if rng.random() < 0.7:  # else the next apply comes first
            assert edges(table.graph) == edges(JobGraph(table.rows.jobs, table.rows.resources))
            assert not table.is_behind
    assert table.graph is table.graph


def test_the_table_keeps_resources_with_their_jobs() -> None:
    driver = Driver().found()
    table = driver.table
    rows = {"a": JobResources("t"), "b": JobResources("", ("t",))}
    assert driver.say(c.ApplyJobs(START_MS, "p", {"a": job(), "b": job()}, rows)).ok
    assert names(table.graph.upstreams(("p", "b"))) == "a"
    copy = Table.load([table.dump()])
    assert (copy.rows.resources, copy.bytes_used) == ({"p": rows}, table.bytes_used)
    assert driver.say(c.PutJobs(START_MS, "p", {"a": job()})).ok
    assert names(table.graph.upstreams(("p", "b"))) == ""
    assert driver.say(c.DeleteJob(START_MS, "p", "n", "b")).ok
    assert table.rows.resources == {}
    assert Table.load([table.dump()]).bytes_used == table.bytes_used


def test_the_table_keeps_the_rules_only_if_all_agents_do() -> None:
    driver = Driver().found()
    table = driver.table
    rows = {"a": JobResources("t", (), ("t", "u")), "b": JobResources("", ("v",), (), (TableRead("u"),))}
    assert driver.say(c.ApplyJobs(START_MS, "p", {"a": job(), "b": job()}, rows)).ok
    assert table.rows.resources["p"] == (rows if "a" else {"a": JobResources("t"), "b": JobResources("", ("v",))})
    table.rows.level = levels.NEWEST
    copy = Table.load([table.dump()])
    assert (names(copy.graph.upstreams(("p", "b"))), copy.bytes_used) == ("a", table.bytes_used)

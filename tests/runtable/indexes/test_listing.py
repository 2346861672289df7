"""The index from which lists of runs are made."""

from __future__ import annotations

from bisect import bisect_left

from hypothesis import given
from hypothesis import strategies as st

from agent.runtable.indexes.listing import Listing, key_of
from agent.runtable.rows.model import Origin, Run, RunState


def run(number: int, project: str, job: str) -> Run:
    """One of a few runs, of which some were created at the same time."""
    return Run(
        id=f"run-{number}",
        project=project,
        namespace="n",
        job=job,
        scheduled_at_ms=0,
        origin=Origin.MANUAL,
        requested_by="",
        via="",
        bundle="",
        created_at_ms=number // 2,
        deadline_ms=0,
        timeout_ms=0,
        queue_timeout_ms=0,
        instances=[],
    )


RUNS = [run(number, project, job) for number, (project, job) in enumerate([("p", "a"), ("p", "b"), ("q", "a")] * 4)]


@given(st.lists(st.sampled_from(RUNS)), st.one_of(st.none(), st.sampled_from(RUNS)), st.integers(0, 7))
def test_a_list_has_the_runs_of_its_scope_newest_first(steps: list[Run], cursor: Run | None, since_ms: int) -> None:
    """Each step adds a run, lets it begin, or removes it."""
    listing, there = Listing(), dict[str, Run]()
    for one in steps:
        if one.id not in there:
            there[one.id] = one
            one.state = RunState.QUEUED
        elif one.state is RunState.QUEUED:
            one.state = RunState.RUNNING
        else:
            listing.remove(there.pop(one.id))
            continue
        listing.put(one)
        listing.put(one)
    keys = sorted(map(key_of, there.values()))
    before = None if cursor is None else key_of(cursor)
    older = keys if before is None else keys[: bisect_left(keys, before)]
    expected = [there[run_id] for created_at_ms, run_id in reversed(older) if created_at_ms >= since_ms]
    assert list(listing.newest(before=before, since_ms=since_ms)) == [one.id for one in expected]
    for state in (RunState.QUEUED, RunState.RUNNING):
        of_state = [one.id for one in expected if one.state is state]
        assert list(listing.newest(state=state, before=before, since_ms=since_ms)) == of_state
    for project, job in (("p", "a"), ("p", "b"), ("q", "a"), ("q", "none")):
        of_project = [one.id for one in expected if one.project == project]
        of_job = [one.id for one in expected if (one.project, one.job) == (project, job)]
        assert list(listing.newest(project, before=before, since_ms=since_ms)) == of_project
        assert list(listing.newest(project, job, before=before, since_ms=since_ms)) == of_job

"""Functions with state on a real agent, beside a plain loop that calls them with a copy of one dict."""

from __future__ import annotations

import copy
import json
from contextlib import suppress
from pathlib import Path

import pytest

import prime
from tests.e2e.value_jobs import Project

FUNCTIONS = """
def fresh(state: prime.State, names: str):
    new = [name for name in names.split() if name not in state["seen"]]
    state["seen"] += new
    state["looks"] += 1
    return new


def load(item):
    if item == "skip":
        raise prime.Skip
    assert item != "bad"
"""
JOBS = """
prime.job(load, state={"seen": [], "looks": 2**60}, steps=[fresh], for_each=fresh, **KEYS)


@prime.job(state={"a": 0}, **KEYS)
def odd(state: prime.State, how: str, token: prime.Secret):
    state.update({"key": {"b": 1}, "date": {"a": date.min}, "secret": {"a": token}}.get(how, {"a": how}))
    return {"large": "x" * 2**21, "gone": object(), "leak": {"token": token, "rows": 1}}.get(how)
"""


@pytest.mark.system
def test_the_state_is_that_of_a_plain_loop(tmp_path: Path) -> None:
    project, plain, expected = Project(tmp_path, FUNCTIONS + JOBS), {"prime": prime}, {"seen": [], "looks": 2**60}
    exec(FUNCTIONS, plain)

    def after(job: str, **params: str) -> object:
        project.agent.wait_final(project.client.run(job, params=params))
        return json.loads(project("job", "state", job, "-o", "json"))["value"]

    project.start()
    try:
        project.apply()
        for names in ("ü", "b bad", "ü", "skip", "b"):
            with suppress(AssertionError, prime.Skip):
                for item in plain["fresh"](state := copy.deepcopy(expected), names):
                    plain["load"](item)
                expected = state
            assert after("load", names=names) == expected
        assert project.client.result(project.latest("load")) == [None]
        for how in ("key", "date", "secret"):
            assert (after("odd", how=how), project.agent.run(project.latest("odd"))["state"]) == ({"a": 0}, "failed")
        for how in ("large", "gone", "leak"):
            assert after("odd", how=how) == {"a": how}
    finally:
        project.agent.leave()

"""Which leftover processes are waited for, killed and reported."""

from __future__ import annotations

import pytest

from executors.local.leftovers import FAILED_FACT, KILLED_FACT, WAIT_S, Leftover, Leftovers, Role

LOAD = Leftover("load", Role.WORK)
AGENT = Leftover("gpg-agent", Role.SERVICE)
SLEEP = Leftover("sleep", Role.IDLE)


@pytest.mark.parametrize(
    ("command", "role"),
    [
        ("/usr/bin/gpg-agent --daemon", Role.SERVICE),
        ("ssh: /tmp/socket [mux]", Role.SERVICE),
        ("ssh -fNM -S socket host", Role.SERVICE),
        ("ssh -o ControlMaster=auto host", Role.SERVICE),
        ("ssh host ./load.sh", Role.WORK),
        ("/usr/lib/git-core/git gc --auto", Role.IDLE),
        ("git push", Role.WORK),
        ("sleep 100", Role.IDLE),
        ("tail -n0 -F log", Role.IDLE),
        ("tail -n 5", Role.WORK),
        ("tee log", Role.WORK),
    ],
)
def test_known_helpers_are_recognised(command: str, role: Role) -> None:
    assert Leftover.of(command.split()[0], command.split()).role is role


def test_helpers_alone_are_killed_at_once() -> None:
    leftovers = Leftovers()
    assert (leftovers.due({1: AGENT, 2: SLEEP}, 0), leftovers.facts) == ([1, 2], {})


def test_a_service_lasts_while_work_may_need_it_and_the_work_until_its_time_is_over() -> None:
    leftovers = Leftovers()
    assert leftovers.due({1: AGENT, 2: SLEEP, 3: LOAD}, 100) == [2]
    assert (leftovers.due({1: AGENT, 3: LOAD}, 100 + WAIT_S - 0.5), leftovers.facts) == ([1], {})
    assert (leftovers.due({3: LOAD}, 100 + WAIT_S), leftovers.facts) == ([3], {KILLED_FACT: "load"})


@pytest.mark.parametrize(("code", "fails"), [(0, False), (3, True), (-11, True), (-15, False), (143, False)])
def test_work_fails_unless_it_succeeds_or_was_told_to_end(code: int, *, fails: bool) -> None:
    leftovers = Leftovers()
    leftovers.ended(AGENT, 2)
    leftovers.ended(LOAD, code)
    assert (FAILED_FACT in leftovers.facts) == fails

"""A few seeds of the search for scripts that prime runs differently than their checkout, and the oracle's own rules."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from tests.framework.effort import effort
from tests.scripts import habits, slips
from tests.scripts.cases import draw
from tests.scripts.checkout import Run
from tests.scripts.cluster import Outcome, started
from tests.scripts.oracle import findings
from tests.scripts.search import search

# Inline jobs and followed runs need extra commands, which take longer than several other seeds.
QUICK_SEEDS = [case.seed for case in map(draw, range(16)) if not (case.is_in_project_file or case.is_followed)]
CASE = replace(draw(0), habits=(habits.remembers(Random(0)), habits.takes_a_list(Random(0))), has_workdir=True)
DIRECT = [Run(succeeded=True, sent=["mail 1001", "param eu,us"]), Run(succeeded=True, sent=["param eu,us"])]
WRONG = [Run(succeeded=True, sent=["mail 1001", "param [eu us]"])] * 2
ABOUT_STATE = "warning: job0_state/ is deleted with the run's workdir"


@pytest.mark.system
@pytest.mark.e2e
def test_scripts_get_the_result_of_their_checkout_or_prime_says_why_not(tmp_path: Path) -> None:
    with started([str(Path(sys.executable).with_name("prime"))], tmp_path) as cluster:
        results = list(search(cluster, effort(short=QUICK_SEEDS, long=list(range(200)))))
    assert [(result.case.seed, result.findings) for result in results if result.findings] == []
    assert any(result.advised for result in results)


@pytest.mark.parametrize(
    ("messages", "unexplained"),
    [
        ([], {"mail", "param"}),
        (["warning: report.csv is deleted with the run's workdir"], {"mail", "param"}),
        ([ABOUT_STATE], {"param"}),
        ([ABOUT_STATE, "warning: regions is a list"], {"param"}),
    ],
)
def test_a_warning_excuses_a_shared_workdirs_file_that_it_names_but_never_a_changed_value(
    messages: list[str], unexplained: set[str]
) -> None:
    assert {finding.topic for finding in findings(CASE, DIRECT, Outcome(WRONG, messages))} == unexplained


def test_no_warning_excuses_a_lost_file_in_any_other_job() -> None:
    found = findings(replace(CASE, has_workdir=False), DIRECT, Outcome(WRONG, [ABOUT_STATE]))
    assert {finding.topic for finding in found} == {"mail", "param"}


def test_a_run_that_fails_after_its_work_does_not_excuse_the_next_one() -> None:
    held = replace(DIRECT[0], succeeded=False)
    refused, repeated = (Outcome([held, second]) for second in (Run(succeeded=False), DIRECT[0]))
    assert tuple([found.topic for found in findings(CASE, DIRECT, got)] for got in (refused, repeated)) == (
        [],
        ["mail"],
    )


def test_no_warning_excuses_a_difference_after_its_advice_was_followed() -> None:
    found = findings(CASE, DIRECT, Outcome(WRONG, [ABOUT_STATE]), advised={"mail"})
    assert ("bad advice", "mail") in {(finding.kind, finding.topic) for finding in found}


def test_no_warning_excuses_a_misread_command() -> None:
    case = replace(CASE, habits=(replace(slips.folds_two_commands(Random(0)), is_look_alike=False),))
    outcome = Outcome([Run(succeeded=True)] * 2, ["warning: YAML joins these lines"])
    assert {found.kind for found in findings(case, DIRECT, outcome)} == {"silent"}


def test_a_secret_in_a_log_is_a_leak() -> None:
    habit = habits.logs_its_password(Random(0))
    case = replace(CASE, habits=(habit,))
    shown, masked = (Outcome(DIRECT, logs=f"logging in with {text}") for text in (habit.hidden, "***"))
    assert tuple([found.kind for found in findings(case, DIRECT, got)] for got in (shown, masked)) == (["leak"], [])


def test_a_warning_about_a_look_alike_is_a_false_alarm() -> None:
    case = replace(CASE, habits=(slips.pushes_a_commit(Random(0)),))
    outcome = Outcome(DIRECT, ["warning: .git/ is deleted with the run's workdir"])
    assert [found.kind for found in findings(case, DIRECT, outcome)] == ["false alarm"]


def test_a_failed_run_excuses_differences_but_not_repeating_finished_work() -> None:
    once, twice = (Outcome([Run(succeeded=False, sent=["finished"] * times)]) for times in (1, 2))
    assert tuple([found.kind for found in findings(CASE, DIRECT, got)] for got in (once, twice)) == ([], ["repeated"])

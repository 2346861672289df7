"""Warnings about a function that a side step skipped, and about discarded results."""

from __future__ import annotations

import pytest

from agent.runtable.rows.model import InstanceKind, Reason
from agent.runtable.views.result_warnings import warnings_of
from prime._contract import COMPLETE, DROPPED, OUTPUTS_FACT, VALUE_FACT
from tests.runtable.builders import Driver, hook, mentions, task

SKIPS = {"skip_exit_codes": (99,)}


@pytest.mark.parametrize(
    ("skipping", "warns"),
    [
        (["alert"], True),
        (["fetch"], False),
        (["fetch", "alert"], False),
        (["check"], False),
        (["report"], False),
        ([], False),
    ],
)
def test_a_skipped_function_warns_only_if_side_steps_alone_skipped_it(skipping: list[str], warns: bool) -> None:
    driver = Driver().found()
    driver.submit(
        hook("check", InstanceKind.PRE, **SKIPS),
        task("fetch", ("check",), **SKIPS),
        task("alert", ("check",), **SKIPS),
        task("report", ("fetch", "alert"), is_result=True, side_steps=("alert",), **SKIPS),
    )
    for name in driver.states():
        if not driver.instance(name).final:
            driver.go(name, Reason.EXIT_CODE if name in skipping else None, exit_code=99 * (name in skipping))
    assert [mentions(text, "report", "alert") for text in warnings_of(driver.run())] == [True] * warns


@pytest.mark.parametrize(
    ("facts", "warns"),
    [({VALUE_FACT: DROPPED}, True), ({OUTPUTS_FACT: DROPPED}, True), ({OUTPUTS_FACT: COMPLETE}, False)],
)
def test_a_success_without_its_result_is_explained(facts: dict[str, str], warns: bool) -> None:
    driver = Driver().found()
    driver.submit(task("fetch"))
    driver.plan()
    driver.end("fetch", facts=facts)
    driver.attempt("fetch").message = "it contains the secret DATABASE"
    assert (mentions(driver.why("fetch"), "DATABASE"), len(warnings_of(driver.run()))) == (warns, warns)

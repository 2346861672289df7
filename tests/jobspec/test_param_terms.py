"""The terms of the param index: a run shares one with every filter that it satisfies, and with few others."""

from __future__ import annotations

import random
from typing import Any

import pytest

from agent.jobspec.jobspec import ParamSpec, ParamType
from agent.jobspec.param_filters import ParamFilter, matches
from agent.jobspec.param_terms import TERMS_MAX, terms_of_filter, terms_of_run
from tests.framework.effort import effort
from tests.jobspec.random_params import ZONES, draw_filter, draw_params

JSON = ParamSpec(type=ParamType.JSON)
BERLIN = ParamSpec(type=ParamType.DATETIME, timezone="Europe/Berlin")


def is_candidate(declared: dict[str, ParamSpec], values: dict[str, Any], written: str) -> bool:
    return bool(terms_of_run(declared, values) & terms_of_filter(ParamFilter.parse(written), ZONES))


def test_a_run_shares_a_term_with_every_filter_that_it_satisfies() -> None:
    chance = random.Random(1)
    filters = {wanted: terms_of_filter(wanted, ZONES) for wanted in (draw_filter(chance) for _ in range(150))}
    satisfied = 0
    for _ in range(effort(short=150, long=10_000)):
        declared, values = draw_params(chance)
        terms = terms_of_run(declared, values)
        assert len(terms) <= TERMS_MAX
        for wanted, its_terms in filters.items():
            if matches([wanted], declared, values):
                satisfied += 1
                assert terms & its_terms, (wanted, declared, values)
    assert satisfied > 100


@pytest.mark.parametrize(
    ("spec", "value", "found_by", "not_by"),
    [
        (ParamSpec(), "acme", "event=acme", "event=globex"),
        (ParamSpec(type=ParamType.INTEGER), 7, "event=07", "event=8"),
        (ParamSpec(type=ParamType.NUMBER), 7.0, "event=7", "event=7.5"),
        (ParamSpec(type=ParamType.BOOLEAN), True, "event=yes", "event=no"),
        (ParamSpec(multiple=True), ["eu", "us"], "event=us", "event=asia"),
        (ParamSpec(type=ParamType.FILE), {"name": "a_b.csv"}, "event=a b.csv", "event=b.csv"),
        (BERLIN, "2026-03-29T01:30:00Z", "event=2026-03-29T02:30:00", "event=2026-03-29T05:30:00"),
        (JSON, {"b": [1.0], "a": None}, 'event={"a":null,"b":[1]}', 'event={"a":null}'),
        (JSON, {"order": {"id": 12}}, "event.order.id=12", "event.id=12"),
        (JSON, {"path": "/inbox/eu/a.csv"}, "event.path=eu/a.csv", "event.path=us/a.csv"),
    ],
)
def test_each_kind_of_value_narrows_a_search(spec: ParamSpec, value: object, found_by: str, not_by: str) -> None:
    assert is_candidate({"event": spec}, {"event": value}, found_by)
    assert not is_candidate({"event": spec}, {"event": value}, not_by)


def test_p12_a_large_field_matches_every_filter_on_it_and_leaves_the_others_indexed() -> None:
    values = {"event": {"rows": list(range(1000)), "path": "/a.csv"}, "customer": "acme"}
    assert is_candidate({}, values, "event.rows=nothing")
    assert not is_candidate({}, values, "event.path=b.csv")
    assert not is_candidate({}, values, "customer=globex")


def test_p12_a_run_with_too_many_params_matches_every_filter() -> None:
    assert is_candidate({}, {f"p{number}": 1 for number in range(TERMS_MAX + 1)}, "p0=2")


def test_a_value_that_is_not_of_its_type_matches_every_filter_on_it() -> None:
    assert is_candidate({"at": BERLIN}, {"at": "never"}, "at=2026-01-01")

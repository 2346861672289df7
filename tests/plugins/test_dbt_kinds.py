"""Which edits change the code of an incremental model."""

from __future__ import annotations

from typing import Any

import pytest

from agent.plugins.programs.dbt.model_kinds import kind_of

SQL = "{{ config(materialized='incremental') }} select a, '-- b  c' from {{ ref('part') }}"


def listed(sql: str = SQL, parent: str = "select 1", parent_kind: str = "ephemeral", **config: Any) -> dict[str, Any]:
    nodes = {
        "model.shop.orders": {"raw_code": sql, "config": {"materialized": "incremental", **config}},
        "model.shop.part": {"raw_code": parent, "config": {"materialized": parent_kind}},
    }
    return kind_of("model.shop.orders", nodes, {"model.shop.orders": ["model.shop.part"], "model.shop.part": []})


@pytest.mark.parametrize(
    ("old", "new", "is_change"),
    [
        ("a, ", "a\n  ,", False),
        ("a, ", "a, -- it's new\n /* a\n b */ {# c #}", False),
        ("'incremental'", "'incremental', meta={'a': {'b': 1}}, post_hook=\"{{ grant() }}\"", False),
        ("a, ", "a * 2, ", True),
        ("b  c", "b c", True),
        ("a, ", "a, -- {% set days = 3 %}\n", True),
    ],
)
def test_only_an_edit_that_can_change_rows_changes_the_code(old: str, new: str, is_change: bool) -> None:
    assert (listed(SQL.replace(old, new)) != listed()) == is_change


def test_ephemeral_parents_and_the_unique_key_are_a_part_of_the_code() -> None:
    assert listed(parent="select 2") != listed() != listed(unique_key="a")
    assert listed(parent="select 2", parent_kind="view") == listed(parent_kind="view")


def test_a_begin_that_moves_with_the_clock_is_not_listed() -> None:
    config = {"incremental_strategy": "microbatch", "batch_size": "day", "begin": "1970-01-02T00:00:00"}
    found = [
        listed(sql, **config)
        for sql in ("{{ config(begin='1970-01-02') }}", "{{ config(begin=modules.datetime.date.today()) }}")
    ]
    assert [one["batching"]["begin_ms"] for one in found] == [86_400_000, 0]

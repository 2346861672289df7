"""`prime.wrote`: from a function to the report that the service reads."""

from __future__ import annotations

import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import prime
from agent.util.value_file import header_of
from agent.worker.results.output_collector import collect
from prime import _values
from prime._basics import TABLES
from tests.jobspec.searches import passwords


@pytest.fixture
def task(tmp_path: Path) -> Iterator[Path]:
    """The folder of an attempt, while this process is its task."""
    (tmp_path / "attempt/out").mkdir(parents=True)
    TABLES.append({})
    yield tmp_path / "attempt"
    TABLES.pop()


def collected(task: Path) -> Any:
    """Return the tables that the agent gets with a value, which stays as it is."""
    _values.write(task, (1, "a"))
    blob = collect(task.parent, task, lambda: passwords("open sesame")).data or b""
    assert _values.load(io.BytesIO(blob)) == (1, "a")
    return (header := header_of(blob)) and header.tables


@pytest.mark.parametrize(("package", "make"), [("pandas", "DataFrame"), ("polars", "DataFrame"), ("pyarrow", "table")])
def test_a_frame_gives_the_columns_and_the_rows_of_calls_add_up(task: Path, package: str, make: str) -> None:
    prime.wrote("raw.orders", getattr(__import__(package), make)({"id": [1, 2]}))
    for rows in (40, -1):
        prime.wrote("raw.orders", rows=rows)
    assert str(collected(task)).lower() == str(
        {"raw.orders": {"rows": 42, "columns": [{"name": "id", "type": "int64"}]}}
    )


def test_what_is_too_large_or_secret_is_left_out_and_costs_no_value(
    task: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    prime.wrote("wide", rows=1, columns={f"{number:0200}": int for number in range(2000)})
    assert (collected(task), "wide" in capsys.readouterr().err) == ({"wide": {"rows": 1}}, True)
    prime.wrote("open sesame", rows=1)
    assert collected(task) == {"wide": {"rows": 1}}


def test_a_plain_call_keeps_nothing_but_refuses_wrong_arguments() -> None:
    prime.wrote("raw.orders", rows=1)
    assert not TABLES
    wrong: Any
    for wrong in ({"frame": "text"}, {"version": 1}, {"rows": "1"}, {"columns": ["id"]}):
        with pytest.raises(TypeError):
            prime.wrote("raw.orders", **wrong)

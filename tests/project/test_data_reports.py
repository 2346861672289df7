"""The hashes that a function reports under `compare_data`: other data never gets the same one."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Callable
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import prime
from agent.util.value_file import header_of
from agent.worker.results.output_collector import collect, read_data_report
from prime import _values
from prime._basics import REPORTS, TABLES
from prime._contract import VALUE_ROOM
from prime._data_report import DataReport
from tests.framework.effort import effort
from tests.jobspec.searches import passwords

Rows = list[tuple[Any, ...]]

_NULL = st.none()
_COLUMNS = (
    st.integers(-2, 2) | _NULL,
    st.sampled_from(["", "a", "b", "ab", "None", "nan", "1"]) | _NULL,
    st.sampled_from([0.0, 0.1, 1.0, 1e-300]) | _NULL,
)
ROWS = st.lists(st.tuples(*_COLUMNS), max_size=4)
NAMES = ("number", "text", "share")


def _arrow(rows: Rows) -> Any:
    schema = pa.schema(zip(NAMES, (pa.int64(), pa.string(), pa.float64()), strict=True))
    return pa.Table.from_pylist([dict(zip(NAMES, row, strict=True)) for row in rows], schema)


FORMS: dict[str, Callable[[Rows], Any]] = {
    "tuples": list,
    "dicts": lambda rows: [dict(zip(NAMES, row, strict=True)) for row in rows],
    "pandas": lambda rows: pd.DataFrame(rows, columns=list(NAMES)).astype({"number": "Int64", "share": float}),
    "pandas objects": lambda rows: pd.DataFrame(rows, columns=list(NAMES), dtype=object),
    "polars": lambda rows: pl.from_arrow(_arrow(rows)),
    "arrow": _arrow,
}


def run_task(function: Callable[[], object]) -> tuple[dict[str, Any], Any]:
    """Return the report of a function, and the outputs that an agent collects."""
    with tempfile.TemporaryDirectory() as root:
        folder = Path(root, "attempt")
        (folder / "out").mkdir(parents=True)
        REPORTS.append(DataReport())
        try:
            _values.write(folder, function())
        finally:
            REPORTS.pop()
        report = read_data_report(folder.parent, folder, {})
        return json.loads(report or b"{}"), collect(folder.parent, folder, passwords)


def hashes_of(data: Any) -> tuple[str, str]:
    """Return the hashes of some data as a table, and as a value."""
    as_table, _outputs = run_task(lambda: prime.wrote("raw.orders", data))
    as_value, _outputs = run_task(lambda: data)
    assert not as_table["obstacle"]
    return as_table["hash"], as_value["hash"]


@st.composite
def rows_and_a_neighbour(draw: st.DrawFn) -> tuple[Rows, Rows]:
    """Some rows, and the same with another value in one cell, a duplicate row, or anything."""
    rows = draw(ROWS.filter(bool))
    place = draw(st.integers(0, len(rows) - 1))
    column = draw(st.integers(0, len(NAMES) - 1))
    edited = (*rows[place][:column], draw(_COLUMNS[column]), *rows[place][column + 1 :])
    neighbours = [[*rows[:place], edited, *rows[place + 1 :]], [*rows, rows[place]], draw(ROWS)]
    return rows, draw(st.sampled_from(neighbours))


@pytest.mark.parametrize("form", FORMS)
@settings(max_examples=effort(short=25, long=2000), deadline=None)
@given(pair=rows_and_a_neighbour())
def test_two_tables_have_the_same_hash_exactly_if_their_rows_are_equal(form: str, pair: tuple[Rows, Rows]) -> None:
    first, second = (hashes_of(FORMS[form](rows)) for rows in pair)
    is_equal = pair[0] == pair[1]
    assert [one == other for one, other in zip(first, second, strict=True)] == [is_equal, is_equal]


def test_data_that_differs_only_in_a_type_or_a_name_has_another_hash() -> None:
    cells = (1, 1.0, True, "1", b"1", Decimal(1), Decimal("1.0"), (1,), [1], {"$": "tuple", "v": [1]})
    more = (None, float("nan"), "", date(2026, 3, 1), "2026-03-01")
    frames = [
        *([[cell]] for cell in (*cells, *more)),
        *(pd.DataFrame({"a": [1]}, dtype=kind) for kind in ("int32", "uint32", "Int32", "category", "object")),
        *(pl.DataFrame({"a": [1]}, {"a": kind}) for kind in (pl.Int32, pl.UInt32, pl.Date)),
        *(pa.table({"a": pa.array([1], kind)}) for kind in (pa.int32(), pa.uint32(), pa.date32())),
        *(make({"b": [1]}) for make in (pd.DataFrame, pl.DataFrame, pa.table)),
        pd.DataFrame({"b": [1]}, index=[7]),
    ]
    hashes = [one for frame in frames for one in hashes_of(frame)]
    assert len(set(hashes)) == len(hashes)


_IN_NEW_PROCESS = """
import datetime, pandas, polars, pyarrow, prime
from prime._basics import REPORTS
from prime._data_report import DataReport

data = {
    "number": [1, None, 3] * 400,
    "text": ["a text that is longer than twelve bytes", None, "b"] * 400,
    "at": [datetime.datetime(2026, 3, 1), None, datetime.datetime(2026, 3, 2)] * 400,
    "flag": [True, None, False] * 400,
}
for frame in (pandas.DataFrame(data), polars.DataFrame(data), pyarrow.table(data), [{"tags": {"a", "b", "c"}}]):
    REPORTS[:] = [DataReport()]
    prime.wrote("raw.orders", frame)
    print(REPORTS[0].line().decode(), end="")
"""


def test_the_same_frame_has_the_same_hash_in_a_new_process() -> None:
    command = [sys.executable, "-c", _IN_NEW_PROCESS]
    root = Path(prime.__file__).parents[1]
    first, second = (subprocess.check_output(command, env={"PYTHONHASHSEED": seed}, cwd=root) for seed in "12")
    assert first == second
    assert len(set(first.splitlines())) == 4


def test_a_file_counts_with_its_bytes_and_a_path_prevents_a_comparison(tmp_path: Path) -> None:
    file = tmp_path / "orders.csv"
    hashes = set()
    for text in ("1", "2", "1"):
        file.write_text(text)
        hashes.add(run_task(lambda: prime.File(file))[0]["hash"])
    assert len(hashes) == 2
    assert run_task(lambda: pd.DataFrame({"files": [file]}))[0]["obstacle"]
    assert run_task(lambda: prime.wrote("raw.orders", [file]))[0]["obstacle"]


@pytest.mark.parametrize(("rows", "kind"), [(1200, "count"), (2, "rows"), (0, "rows"), (-1, "rows")])
def test_a_frame_with_fewer_rows_than_were_written_is_only_a_sample(rows: int, kind: str) -> None:
    report, _outputs = run_task(lambda: prime.wrote("raw.orders", pd.DataFrame({"id": [1, 2]}), rows=rows))
    assert report["tables"] == {"raw.orders": kind}


def test_the_worst_report_of_a_table_counts_and_a_frame_is_read_at_the_call() -> None:
    def load(*, changes_later: bool) -> None:
        rows = [[1]]
        prime.wrote("whole", rows)
        prime.wrote("whole", columns={"id": int})
        prime.wrote("partly", rows=1)
        prime.wrote("partly", rows)
        prime.wrote("by source", rows=1, version="etag")
        rows[0][0] += changes_later

    report, _outputs = run_task(lambda: load(changes_later=False))
    assert report["tables"] == {"whole": "rows", "partly": "count", "by source": "version"}
    assert run_task(lambda: load(changes_later=True))[0] == report
    assert run_task(lambda: prime.wrote("odd", [object()]))[0]["obstacle"]


@pytest.mark.parametrize(("room", "has_report"), [("4096", True), ("150", False)])
def test_a_pod_returns_the_report_beside_its_value_if_both_fit(
    monkeypatch: pytest.MonkeyPatch, room: str, *, has_report: bool
) -> None:
    monkeypatch.setenv(VALUE_ROOM, room)
    report, outputs = run_task(lambda: [1, 2])
    assert bool(report) is has_report
    assert outputs.data.endswith(b"\n[1,2]")
    assert b"hash" not in outputs.data


def test_counts_per_tick_are_added_up_by_day_and_in_total() -> None:
    def load() -> None:
        prime.wrote("raw.orders", rows={date(2026, 3, 1): 4, "2026-03-02": 0})
        prime.wrote("raw.orders", rows=pd.Series({date(2026, 3, 1): 1, pd.Timestamp("2026-03-03T05:00Z"): 2}))

    TABLES.append({})
    try:
        header = header_of(run_task(load)[1].data)
    finally:
        TABLES.pop()
    assert header is not None
    by_time = {"2026-03-01": 5, "2026-03-02": 0, "2026-03-03T05:00:00+00:00": 2}
    assert header.tables == {"raw.orders": {"rows": 7, "rows_by_time": by_time}}


@pytest.mark.parametrize(
    "rows", [{"Monday": 1}, {None: 1}, {3: 1}, {pd.NaT: 1}, {"2026-03-01": -1}, {"2026-03-01": 1.5}]
)
def test_a_count_per_tick_needs_a_time_and_a_whole_number(rows: dict[Any, Any]) -> None:
    with pytest.raises(TypeError):
        prime.wrote("raw.orders", rows=rows)

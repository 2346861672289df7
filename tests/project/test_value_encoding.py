"""A value arrives equal and with its types, and decoding treats it as data."""

import collections
import dataclasses
import enum
import io
import json
import math
import sqlite3
import sys
import uuid
from contextlib import closing
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path, PureWindowsPath
from typing import NamedTuple
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pydantic
import pytest

import prime
from prime import _encoding, _packed, _transfer, _values
from prime._contract import IDLE, ITEMS_BYTES_MAX
from tests.plugins.attempts import write

BERLIN = ZoneInfo("Europe/Berlin")
CALLS = []


class Color(enum.Enum):
    RED = (1, 0)


class Right(enum.IntFlag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: int
    day: date


@dataclasses.dataclass(frozen=True, slots=True)
class Frozen:
    points: tuple


@dataclasses.dataclass
class Counted:
    rows: int

    def __post_init__(self):
        CALLS.append("dataclass")
        self.rows, self.half = self.rows * 2, self.rows


class Page[T](pydantic.BaseModel, extra="allow"):
    rows: list[T] = pydantic.Field(alias="Rows")
    day: date = date(2026, 1, 1)
    _seen: int = 0

    def model_post_init(self, _context):
        CALLS.append("model")


class Names(pydantic.RootModel[list[str]]):
    pass


class Text(str):
    __slots__ = ()


def passed(value, folder=None):
    packed = _values.pack(value)
    assert "gone" not in packed.header
    assert "warnings" not in packed.header
    data = b"".join(packed)
    assert packed.size == len(data)
    return _values.load(io.BytesIO(data), folder)


def forged(tree, data=b"", folder=None):
    packed = _packed.Packed({"tagged": True}, json.dumps(tree).encode(), [data])
    return _values.load(io.BytesIO(b"".join(packed)), folder)


PLAIN = [
    *(None, True, -0.0, 10**30, "é\n", {}, {"b": 1, "a": {"return_value": []}}, {"$": "date", "v": 1}),
    *((1, [2, ()]), {3}, frozenset({(1, "a")}), b"\xff\0", bytearray(b"a"), {2: "a", "2": "b", (1, None): 0}),
    *(
        math.nan,
        -math.inf,
        10**400,
        1 - 2j,
        "\udcff",
        {"\udcff": 1},
        range(1, 9, 2),
        Decimal("12.50"),
        uuid.UUID(int=7),
    ),
    *(Path("/a b"), PureWindowsPath("C:/a"), date.min, time(1, 2, 3, 4, UTC), timedelta(-1, 2, 3)),
    *(datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN, fold=1), datetime.fromisoformat("2026-01-01T00:00:00.000001")),
    datetime(2026, 1, 1, tzinfo=timezone(timedelta(hours=1), "CET")),
    *(collections.OrderedDict(b=1, a=2), collections.Counter("aab"), collections.defaultdict(list, a=[1])),
    *(Color.RED, Right.READ | Right.WRITE, Right(0), Point(1, date.max), Frozen((Point(1, date.min),)), Counted(2)),
    *(Page[Decimal](Rows=["1.0"], more=(1,)), Names(["a"]), pydantic.HttpUrl("http://localhost/a")),
    *(np.int32(3), np.float64("nan"), np.float32(0.1), np.True_, np.str_("a"), np.datetime64("2026-01-01", "D")),
    *(pd.NA, pd.NaT, pd.Timestamp("2026-01-01 00:00:00.000000001", tz=BERLIN), pd.Timedelta(1), pd.Period("2026-01")),
]


@pytest.mark.parametrize("value", PLAIN, ids=lambda value: type(value).__name__)
def test_a_value_arrives_with_its_types_also_nested(value):
    for sent in (value, {"z": [value], "a": (value,)}):
        got = passed(sent)
        assert (type(got), repr(got)) == (type(sent), repr(sent))
    assert value is pd.NA or (passed(value) == value) == (value == value)


def test_decoding_calls_no_constructor_and_keeps_what_one_has_set():
    page = Page[int](Rows=[1])
    page._seen, counted = 3, Counted(2)
    CALLS.clear()
    got = passed([counted, page])
    assert (vars(got[0]), got[1], got[1].model_fields_set, CALLS) == ({"rows": 4, "half": 2}, page, {"rows"}, [])


def mixed_frame():
    days = pd.date_range("2026-10-24", periods=3, tz=BERLIN, name="day")
    columns = {
        "int": [1, 2, 3],
        "float": [1.5, math.nan, math.inf],
        "text": ["a", None, "c"],
        "objects": pd.array([Decimal("1.0"), (1, 2), None], dtype=object),
        "texts as objects": pd.Series(["a", None, math.nan], dtype=object, index=days),
        "dates": [date(2026, 1, 1)] * 3,
        "nullable": pd.array([1, None, 3], dtype="Int16"),
        "string": pd.array(["a", None, "c"], dtype="string[python]"),
        "arrow": pd.array([[1], None, []], dtype=pd.ArrowDtype(pa.list_(pa.int8()))),
        "category": pd.Categorical([2, None, 2], categories=[9, 2], ordered=True),
        "zoned": days.tz_convert(timezone(timedelta(hours=2))),
        "utc": days.tz_convert("UTC"),
        "seconds": np.array([1, 2, "NaT"], dtype="datetime64[s]"),
        "period": pd.period_range("2026-01", periods=3, freq="M"),
        "interval": pd.interval_range(0, 3),
        "cut": pd.cut([1, 2, 3], 2),
        7: [1j, 2j, 3j],
    }
    frame = pd.DataFrame(columns, index=days)
    frame.attrs = {"source": ("a",)}
    return frame


FRAMES = {
    "mixed": mixed_frame,
    "no rows": lambda: mixed_frame().iloc[:0],
    "no columns": lambda: pd.DataFrame(index=[3, 1]),
    "empty": pd.DataFrame,
    "same names": lambda: pd.DataFrame([[1, 2]], columns=["a", "a"], index=pd.Index([(1, 2)], tupleize_cols=False)),
    "levels": lambda: pd.DataFrame({"a": [1, 1], "b": ["x", "y"], "c": [1, 2]}).groupby(["a", "b"]).agg(["sum", "max"]),
}


@pytest.mark.parametrize("name", FRAMES)
def test_a_frame_of_pandas_arrives_unchanged(name):
    frame = FRAMES[name]()
    got = passed(frame)
    pd.testing.assert_frame_equal(got, frame, check_exact=True, check_index_type=True, check_column_type=True)
    assert got.attrs == frame.attrs
    for column in (frame.iloc[:, number] for number in range(frame.shape[1])):
        pd.testing.assert_series_equal(passed(column), column, check_exact=True)
    pd.testing.assert_index_equal(passed(frame.index), frame.index, exact=True)
    got.iloc[:1] = frame.iloc[:1]  # it is writable


def test_arrays_and_the_tables_of_polars_and_arrow_arrive_unchanged():
    array = np.asfortranarray(np.arange(6, dtype=">i2").reshape(2, 3))
    got = passed(array)
    assert (got.dtype, got.tolist(), got.flags.writeable) == (array.dtype, array.tolist(), True)
    frame = pl.DataFrame(
        {"a": [[1], None], "day": [date.min, None], "e": pl.Series(["x", "x"], dtype=pl.Enum(["y", "x"]))}
    )
    assert (passed(frame).schema, passed(frame).rows()) == (frame.schema, frame.rows())
    assert passed(frame["a"]).equals(frame["a"], check_dtypes=True, check_names=True)
    table = pa.table({"a": [1, None], "b": pa.array(["x", "x"]).dictionary_encode()})
    for value in (table, table.slice(0, 0), table.to_batches()[0], table["a"], table["b"].chunk(0), pa.array([])):
        assert type(passed(value)) is type(value)
        assert passed(value).equals(value)


def test_the_description_has_type_shape_and_columns(tmp_path):
    columns = [{"name": "id", "type": "int64"}]
    for value, about in (
        (pd.DataFrame({"id": [1, 2]}), {"type": "pandas.DataFrame", "shape": [2, 1], "columns": columns}),
        (pa.table({"id": [1]}), {"type": "pyarrow.Table", "shape": [1, 1], "columns": columns}),
        (np.zeros((2, 3)), {"type": "numpy.ndarray", "shape": [2, 3]}),
        ([date.min], {"type": "list[date]", "length": 1}),
        ({"a": 1}, {"type": "dict", "length": 1}),
        (None, {"type": "None"}),
    ):
        assert _values.pack(value).header["about"] == about


def test_each_reader_gets_its_own_copy_of_a_file(tmp_path):
    (tmp_path / "a.csv").write_bytes(b"a,b\n")
    first, second = passed([prime.File(tmp_path / "a.csv")] * 2, tmp_path)
    assert (type(first), first.path.name, second.path.read_bytes()) == (prime.File, "a.csv", b"a,b\n")
    assert len({first.path, second.path, tmp_path / "a.csv"}) == 3


@pytest.mark.parametrize("name", ["../a", "/a", "a/b", "..", ".", ""])
def test_the_name_of_a_file_cannot_leave_its_folder(tmp_path, name):
    with pytest.raises(prime.Fail, match="without a folder"):
        forged({"$": "file", "v": name, "at": [0, 1]}, b"x", tmp_path)
    entries = json.dumps([[f"b/{name.replace('a/b', '..')}", [0, 1]]]).encode()
    with pytest.raises(prime.Fail, match="without a folder"):
        forged({"$": "folder", "v": "a", "entries": [0, len(entries)]}, entries, tmp_path)
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize("kind", ["dataclass", "enum", "namedtuple", "model"])
def test_decoding_imports_nothing_and_builds_no_other_class(kind, tmp_path, monkeypatch):
    (tmp_path / "unimported.py").write_text("class Row: ...")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(prime.Fail, match="has not imported"):
        forged({"$": kind, "class": "unimported:Row", "v": {}, "opaque": True})
    assert "unimported" not in sys.modules
    for name in ("builtins:print", "builtins:object"):
        with pytest.raises(prime.Fail, match="something else"):
            forged({"$": kind, "class": name, "v": {}})


def test_an_array_is_never_unpickled():
    np.save(buffer := io.BytesIO(), np.array([{}]), allow_pickle=True)
    with pytest.raises(prime.Fail, match="allow_pickle"):
        forged({"$": "numpy.ndarray", "at": [0, buffer.tell()]}, buffer.getvalue())


def test_a_class_whose_fields_have_changed_is_refused():
    tree = _encoding.to_json(Point(1, date.min))
    with pytest.raises(ValueError, match="now has"):
        _encoding.from_json({**tree, "fields": ["day", "x"]})


def test_a_subclass_arrives_as_its_base_with_a_warning():
    packed = _values.pack([Text("a"), collections.defaultdict(lambda: 1, a=2)])
    assert [*map(type, _values.load(io.BytesIO(b"".join(packed))))] == [str, dict]
    assert len(packed.header["warnings"]) == 2


def test_what_cannot_be_encoded_is_gone_with_its_cause(tmp_path):
    circle = []
    circle.append(circle)
    for value, cause in (
        ({"a": object()}, "object"),
        (iter([]), "return a list"),
        (circle, "contains itself"),
        (np.array([({},)], dtype=[("a", object)]), "tolist"),
        (pl.LazyFrame(), "collect"),
        (prime.File(tmp_path / "none"), "no file"),
    ):
        assert cause in _values.pack(value).header["gone"]


def test_templates_see_json_with_texts():
    value = {"day": date.min, "total": Decimal("1.50"), "by": {1: (np.int64(2), Color.RED)}, "row": Counted(1)}
    shown = {"day": "0001-01-01", "total": "1.50", "by": {"1": [2, [1, 0]]}, "row": {"rows": 2}}
    assert _encoding.shown(json.loads(_values.pack(value).tree)) == shown


def test_a_thousand_items_fit_into_the_run_table_and_differ_by_their_hash():
    packed = _transfer.pack_items([_values.pack(f'"é{"x" * 99}{number}') for number in range(1024)])
    items = json.loads(packed.tree)
    assert sum(len(_packed.dumps(item)) for item in items) <= ITEMS_BYTES_MAX
    assert len({item["hash"] for item in items}) == 1024
    assert json.loads(_transfer.pack_items([]).tree) == [IDLE]


def loaded(packed):
    return _values.load(io.BytesIO(b"".join(packed)))


def test_arrays_of_objects_and_of_pandas_arrive():
    frame = pd.read_parquet(io.BytesIO(pd.DataFrame({"tags": [["a", "b"], [], None]}).to_parquet()))
    pd.testing.assert_frame_equal(passed(frame), frame)
    for name, column in mixed_frame().items():
        for sent in (column.unique() if name != "arrow" else [], column.to_numpy(), column.array):
            assert repr(passed(sent)) == repr(sent)
    square = np.array([["a", 1], [None, date.min]], dtype=object).T
    assert passed(square).tolist() == square.tolist()


def test_a_url_of_pydantic_1_arrives_as_its_text():
    kind = type("HttpUrl", (str,), {"__module__": "pydantic.networks"})
    assert loaded(_values.pack(kind("http://localhost/a"))) == "http://localhost/a"


def test_rows_arrive_with_their_names():
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        rows = database.execute("select 40 as count, 'de' as country").fetchall()
    packed = _values.pack([*rows, *pd.DataFrame({"count": [40], "country": ["de"]}).itertuples(index=False)])
    assert len(packed.header["warnings"]) == 2
    for row in passed(loaded(packed)):
        assert (row, row.count, row["country"], dict(row)) == ((40, "de"), 40, "de", {"count": 40, "country": "de"})


def test_a_reader_without_a_class_gets_the_plain_value_unless_that_would_not_be_equal(monkeypatch, capsys):
    point = Point(1, date.min)
    packed, opaque = _values.pack([Right.READ, point, {point: np.float64(1.5)}, np.str_("a")]), _values.pack(Color.RED)
    _encoding._warn_of_class.cache_clear()
    monkeypatch.delitem(sys.modules, __name__)
    monkeypatch.setitem(sys.modules, "numpy", None)
    assert repr(loaded(packed)) == repr([1, [1, date.min], {(1, date.min): 1.5}, "a"])
    assert capsys.readouterr().err.count("warning: ") == 5
    with pytest.raises(prime.Fail, match="Color"):
        loaded(opaque)


def test_an_older_pandas_gets_texts_as_objects(monkeypatch):
    packed = _values.pack(pd.Series(["de", math.nan]))
    monkeypatch.setattr(pd, "__version__", "2.2.3")
    pd.testing.assert_series_equal(loaded(packed), pd.Series(["de", math.nan], dtype=object))


def test_a_folder_arrives_with_its_files_and_no_link_leads_out_of_it(tmp_path):
    write(folder := tmp_path / "exports", {"de.csv": "40", "day=1/.fr.csv": "2", "none": ""})
    (folder / "empty").mkdir()
    (folder / "newest").symlink_to("de.csv")
    copy = passed(prime.File(folder), tmp_path).path
    found = {str(path.relative_to(copy)): path.is_dir() or path.read_text() for path in copy.rglob("*")}
    assert found == {"de.csv": "40", "newest": "40", "day=1": True, "day=1/.fr.csv": "2", "none": "", "empty": True}
    assert (copy.name, (copy / "newest").is_symlink()) == ("exports", False)
    for target in (copy / "de.csv", folder):
        (folder / "newest").unlink()
        (folder / "newest").symlink_to(target)
        assert "newest" in _values.pack(prime.File(folder)).header["gone"]


def read_from(path):
    with path.open("rb") as file:
        return _values.load(file)


LAYOUTS = {
    "whole": lambda array: array,
    "transposed": lambda array: array.T,
    "rows": lambda array: array[7:],
    "gaps": lambda array: array[::2, ::-1],
    "column": lambda array: array[:, 1],
    "reversed": lambda array: array.ravel()[::-1],
    "repeated": lambda array: np.broadcast_to(array[1, 1], array.shape),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_large_array_has_the_bytes_that_earlier_releases_read_and_write(layout, tmp_path):
    for kind in ("?", ">i2", "f8", "c8", "M8[s]", "m8[ns]", "S2", "i1,f4"):
        sent = LAYOUTS[layout](np.arange(2**17).reshape(-1, 2).astype(kind))
        packed = _values.pack([b"odd", sent, b"after"])
        np.save(saved := io.BytesIO(), sent)
        assert b"".join(packed.parts) == b"odd" + saved.getvalue() + b"after"
        _packed.save(tmp_path / "value", packed)
        _before, got, after = read_from(tmp_path / "value")
        assert np.array_equal(got, sent)
        assert (got.dtype, got.flags.writeable, got.flags.aligned, after) == (sent.dtype, True, True, b"after")


LARGE_FRAMES = {
    "mixed": lambda: mixed_frame().iloc[np.arange(9000) % 3],
    "sliced": lambda: pd.DataFrame(np.arange(90_000.0).reshape(-1, 3)).iloc[::-2, 1:],
    "one column": lambda: pd.DataFrame({"at": pd.date_range("2026-01-01", periods=9000, freq="s")}),
    "wide": lambda: pd.DataFrame(np.arange(9000 * 101).reshape(9000, -1)),
}


@pytest.mark.filterwarnings("error::pandas.errors.PerformanceWarning")
@pytest.mark.parametrize("name", LARGE_FRAMES)
def test_each_reader_of_a_large_frame_gets_its_own_in_whole_blocks(name, tmp_path):
    sent = LARGE_FRAMES[name]()
    path = tmp_path / "value"
    _packed.save(path, _values.pack(sent))
    first = read_from(path)
    first.iloc[0, 0] = first.iloc[1, 0]
    first["more"] = 1
    second = read_from(path)
    path.write_bytes(bytes(path.stat().st_size))
    for got in (second, passed(sent)):
        assert got.equals(sent)
        assert list(got.dtypes) == list(sent.dtypes)


def test_slices_of_large_tables_of_polars_and_arrow_arrive(tmp_path):
    columns = {"number": list(range(20_000)), "text": ["a", None] * 10_000}
    for sent in (pl.DataFrame(columns)[3::2], pa.table(columns).slice(3)):
        _packed.save(tmp_path / "value", _values.pack(sent))
        assert read_from(tmp_path / "value").equals(sent)


def test_a_large_column_that_is_cut_off_or_claims_to_have_objects_is_refused(tmp_path):
    for sent in (np.arange(9000), pd.DataFrame(np.arange(9000))):
        whole = b"".join(_values.pack(sent))
        for damaged in (whole[:-1], whole.replace(b"'<i8'", b"'|O' ")):
            (tmp_path / "value").write_bytes(damaged)
            with pytest.raises(prime.Fail):
                read_from(tmp_path / "value")

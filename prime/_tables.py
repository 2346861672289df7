"""The values of NumPy, pandas, polars and Arrow, encoded by the task's own packages.

A frame of pandas is encoded column by column, because Arrow changes columns of objects, names that are no texts, the
types of categories and the frequency of an index.
"""

from __future__ import annotations

import io
import sys
from collections.abc import Callable
from datetime import timedelta, timezone
from importlib import import_module
from typing import IO, Any, Final, Protocol

from prime._basics import Fail
from prime._packed import Unsupported, dumps, name_of

COLUMNS_MAX: Final = 100  # in a description
TEXT_MAX: Final = 100
LARGE_BYTES: Final = 64 * 1024  # for a smaller array, a copy costs less than avoiding it
_PLAIN_KINDS: Final = "biufcmM"  # of NumPy's types: booleans, numbers and times
_SAFE_ARROW: Final = (14, 0, 1)  # earlier releases unpickle a part of what they read
Tag = dict[str, Any]


class Encoder(Protocol):
    """See `_encoding.Encoder`."""

    warnings: dict[str, None]

    def add(self, part: Any) -> list[int]: ...
    def encode(self, value: Any) -> Any: ...


class Decoder(Protocol):
    """See `_encoding.Decoder`."""

    def decode(self, tree: Any) -> Any: ...
    def read(self, at: list[int]) -> bytes: ...
    def file_at(self, at: list[int]) -> IO[bytes]: ...
    def mapped(self) -> memoryview | None: ...
    def read_tree(self, at: list[int]) -> Any: ...


def details(value: Any) -> dict[str, Any]:
    """Return the shape and the columns of a value, for its description."""
    package, name = name_of(type(value)).split(".", 1)
    columns = []
    if name == "DataFrame":
        columns = [*zip(value.columns, value.dtypes, strict=True)]
    elif package == "pyarrow" and name in ("Table", "RecordBatch"):
        columns = [(field.name, field.type) for field in value.schema]
    shape = getattr(value, "shape", ()) or ([len(value)] if package == "pyarrow" else [])
    listed = [{"name": _shown(name), "type": _shown(kind)} for name, kind in columns[:COLUMNS_MAX]]
    return ({"shape": [*map(int, shape)]} if shape else {}) | ({"columns": listed} if listed else {})


def _shown(value: object) -> str:
    return str(value)[:TEXT_MAX].encode(errors="replace").decode()


def encode(encoder: Encoder, value: Any) -> Tag | None:
    """Return the tree of a value; None if its type is unknown. Raises Unsupported."""
    package = type(value).__module__.partition(".")[0]
    try:
        tag = _ENCODERS[package](encoder, import_module(package), value)
    except ImportError:
        raise Unsupported(
            f"has a {name_of(type(value))}, which needs pyarrow; add that to the job's packages"
        ) from None
    if tag is not None and "v" not in tag:
        tag["v"] = f"{name_of(type(value))} of {' x '.join(map(str, details(value).get('shape', [1])))}"
    return tag


def decode(decoder: Decoder, tag: Tag) -> Any:
    """Return the value of a tree."""
    return _DECODERS[tag["$"]](decoder, import_module(tag["$"].partition(".")[0]), tag)


# -- NumPy -------------------------------------------------------------------------------------------------------------


def _of_numpy(encoder: Encoder, numpy: Any, value: Any) -> Tag | None:
    if type(value) is numpy.ndarray and value.dtype == object:
        objects = encoder.add(dumps(encoder.encode(value.ravel().tolist())))
        return {"$": "numpy.objects", "objects": objects, "shape": [*value.shape]}
    if type(value) is numpy.ndarray:
        return {"$": "numpy.ndarray", "at": _npy(encoder, value)}
    if not isinstance(value, numpy.generic):
        return None
    if type(value.item()) in (bool, int, float) and value.dtype.kind in "biuf":
        return {"$": "numpy.number", "v": encoder.encode(value.item()), "type": value.dtype.char}
    text = {"is_text": True} if isinstance(value, str) else {}
    return {"$": "numpy.scalar", "v": encoder.encode(str(value)), "at": _npy(encoder, numpy.asarray(value)), **text}


def _npy(encoder: Encoder, array: Any) -> list[int]:
    if array.dtype.hasobject:
        raise Unsupported(f"has a NumPy array of the type {_shown(array.dtype)}; convert that array with tolist()")
    if array.nbytes >= LARGE_BYTES and array.dtype.kind in _PLAIN_KINDS:
        return _npy_from_memory(encoder, array)
    import_module("numpy").save(buffer := io.BytesIO(), array, allow_pickle=False)
    return encoder.add(buffer.getbuffer())


def _npy_from_memory(encoder: Encoder, array: Any) -> list[int]:
    """Add the bytes that `numpy.save` would write. Only an array with gaps, such as `array[::2]`, is copied."""
    npy = import_module("numpy.lib.format")
    header = npy.header_data_from_array_1_0(array)
    buffer = io.BytesIO()
    npy.write_array_header_1_0(buffer, header)
    elements = array.ravel("F" if header["fortran_order"] else "C")
    offset, header_size = encoder.add(buffer.getvalue())
    encoder.add(memoryview(elements.view("u1")))
    return [offset, header_size + array.nbytes]


def _array(decoder: Decoder, at: list[int]) -> Any:
    """Return an array with its own memory. NumPy reads a large one from the file straight into that."""
    file = decoder.file_at(at) if at[1] >= LARGE_BYTES else io.BytesIO(decoder.read(at))
    return import_module("numpy").load(file, allow_pickle=False)


def _mapped_column(decoder: Decoder, at: list[int], mapped: memoryview) -> Any:
    """Return the array of a column as a view of the mapped file. `frombuffer` refuses a type with objects."""
    npy = import_module("numpy.lib.format")
    file = decoder.file_at(at)
    if npy.read_magic(file) != (1, 0):
        return _array(decoder, at)
    (length,), _is_fortran, kind = npy.read_array_header_1_0(file)
    return import_module("numpy").frombuffer(mapped, kind, length, file.tell())


def _objects(decoder: Decoder, tag: Tag) -> Any:
    return import_module("numpy").fromiter(decoder.read_tree(tag["objects"]), object)


# -- Arrow and polars --------------------------------------------------------------------------------------------------


def _of_arrow(encoder: Encoder, arrow: Any, value: Any) -> Tag | None:
    for kind in ("Table", "RecordBatch", "ChunkedArray", "Array"):
        if isinstance(value, getattr(arrow, kind)):
            return {"$": f"pyarrow.{kind}", "at": _ipc(encoder, value)}
    return None


def _ipc(encoder: Encoder, value: Any) -> list[int]:
    arrow = import_module("pyarrow")
    if isinstance(value, arrow.Array | arrow.ChunkedArray):
        value = (arrow.record_batch if isinstance(value, arrow.Array) else arrow.table)([value], names=[""])
    with arrow.ipc.new_stream(buffer := io.BytesIO(), value.schema) as writer:
        writer.write(value)
    return encoder.add(buffer.getbuffer())


def _stream(decoder: Decoder, at: list[int]) -> Any:
    arrow = import_module("pyarrow")
    if tuple(map(int, arrow.__version__.split(".")[:3])) < _SAFE_ARROW:
        raise Fail(f"expected pyarrow 14.0.1 or later, which reads data safely, got {arrow.__version__}")
    return arrow.ipc.open_stream(decoder.read(at))


def _of_polars(encoder: Encoder, polars: Any, value: Any) -> Tag | None:
    if type(value) is polars.LazyFrame:
        raise Unsupported("has a polars.LazyFrame, which is a query; return its collect()")
    if type(value) not in (polars.DataFrame, polars.Series):
        return None
    frame = value.to_frame() if type(value) is polars.Series else value
    if polars.Object in frame.dtypes:
        raise Unsupported("has a column of polars with objects; convert it")
    frame.write_ipc_stream(buffer := io.BytesIO())
    enums = {name: found for name, kind in frame.schema.items() if (found := _enums(polars, kind)) is not None}
    more = {"enums": encoder.add(dumps(encoder.encode(enums)))} if enums else {}
    return {"$": name_of(type(value)), "at": encoder.add(buffer.getbuffer()), **more}


def _enums(polars: Any, kind: Any) -> Any:
    """Return the categories of an Enum, True for a type that has one inside, and else None."""
    if type(kind) is getattr(polars, "Enum", None):
        return kind.categories.to_list()
    return True if "Enum(categories=" in repr(kind) else None


def _polars_frame(decoder: Decoder, polars: Any, tag: Tag) -> Any:
    """Return a frame. The versions of polars mark an Enum in different ways, so it can be read as a Categorical."""
    frame = polars.read_ipc_stream(io.BytesIO(decoder.read(tag["at"])))
    if "enums" not in tag:
        return frame
    for name, sent in decoder.read_tree(tag["enums"]).items():
        if _enums(polars, frame.schema[name]) == sent:
            continue
        if sent is True:
            what = f"polars {polars.__version__} reads the Enum inside the column {name} as a Categorical"
            sys.stderr.write(f"warning: {what}; use the same polars version as the producer\n")
        else:
            frame = frame.with_columns(frame[name].cast(polars.String).cast(polars.Enum(sent)))
    return frame


# -- pandas ------------------------------------------------------------------------------------------------------------


def _of_pandas(encoder: Encoder, pandas: Any, value: Any) -> Tag | None:
    kind = type(value)
    if value is pandas.NA or value is pandas.NaT:
        return {"$": "pandas.NA" if value is pandas.NA else "pandas.NaT", "v": None}
    if kind is pandas.DataFrame:
        columns = [_column(encoder, pandas, column) for _name, column in value.items()]
        inner = {"columns": columns, "names": _index(encoder, pandas, value.columns)}
    elif kind is pandas.Series:
        inner = {"column": _column(encoder, pandas, value), "name": encoder.encode(value.name)}
    elif isinstance(value, pandas.Index):
        return {"$": "pandas.Index", "index": _index(encoder, pandas, value)}
    elif isinstance(value, pandas.api.extensions.ExtensionArray):  # as `unique` returns
        return {"$": "pandas.array", "column": _column(encoder, pandas, pandas.Series(value, dtype=value.dtype))}
    elif kind in (pandas.Timestamp, pandas.Timedelta, pandas.Period, pandas.Interval):
        text = value.isoformat() if kind is pandas.Timestamp else str(value)
        return {"$": "pandas.scalar", "v": text, "column": _column(encoder, pandas, pandas.Series([value]))}
    else:
        return None
    index = _index(encoder, pandas, value.index)
    attributes = encoder.encode(dict(value.attrs))
    return {"$": name_of(kind), **inner, "index": index, "attrs": attributes}


def _column(encoder: Encoder, pandas: Any, column: Any) -> Tag:
    """Return the tree of the values of a series or an index."""
    kind = column.dtype
    values = column.array
    if isinstance(kind, import_module("numpy").dtype):
        if kind.hasobject:  # in the data, so that the tree stays small
            return {"objects": encoder.add(dumps(encoder.encode(column.tolist())))}
        return {"npy": _npy(encoder, column.to_numpy())}
    if isinstance(kind, pandas.CategoricalDtype):
        categories = _index(encoder, pandas, kind.categories)
        return {"codes": _npy(encoder, values.codes), "categories": categories, "ordered": bool(kind.ordered)}
    if isinstance(kind, pandas.DatetimeTZDtype):
        tag: Tag = {"npy": _npy(encoder, values.tz_convert(None).to_numpy()), "zone": _zone(kind.tz)}
        prefers_pytz = int(pandas.__version__.partition(".")[0]) < 3  # for the name of a zone
        if prefers_pytz and type(kind.tz).__module__ == "zoneinfo":
            tag["zoneinfo"] = True
        return tag
    if isinstance(kind, pandas.StringDtype):
        strings = {"storage": kind.storage, "nan": kind.na_value is not pandas.NA}
        if kind.storage == "python":
            return {"objects": encoder.add(dumps(encoder.encode(values.tolist()))), "strings": strings}
        return {"arrow": _ipc(encoder, values.__arrow_array__()), "strings": strings}
    if not hasattr(kind, "__from_arrow__"):
        raise Unsupported(f"has a column of the type {kind}, which prime cannot encode; convert it")
    name = "" if isinstance(kind, pandas.ArrowDtype) else str(kind)
    return {"arrow": _ipc(encoder, values.__arrow_array__()), "type": name}


def _zone(zone: Any) -> str | float:
    """Return the name of a zone, or its offset in seconds."""
    if name := getattr(zone, "key", None) or getattr(zone, "zone", None):
        return str(name)
    if (offset := zone.utcoffset(None)) is None:
        raise Unsupported(f"has times with a {type(zone).__name__}; convert them to a zone of zoneinfo")
    return float(offset.total_seconds())


def _index(encoder: Encoder, pandas: Any, index: Any) -> Tag:
    tag: Tag = {"names": encoder.encode([*index.names])}
    if isinstance(index, pandas.RangeIndex):
        return tag | {"range": [index.start, index.stop, index.step]}
    if isinstance(index, pandas.MultiIndex):
        levels = [_index(encoder, pandas, level) for level in index.levels]
        return tag | {"levels": levels, "codes": [_npy(encoder, codes) for codes in index.codes]}
    if isinstance(index, pandas.DatetimeIndex | pandas.TimedeltaIndex) and index.freq is not None:
        if _has_name(pandas, index.freq):
            tag["freq"] = index.freqstr
        else:
            encoder.warnings[f"an index arrives without its frequency {type(index.freq).__name__}"] = None
    return tag | {"column": _column(encoder, pandas, index)}


def _has_name(pandas: Any, frequency: Any) -> bool:
    try:
        return bool(pandas.tseries.frequencies.to_offset(frequency.freqstr) == frequency)
    except ValueError:
        return False


def _values(decoder: Decoder, pandas: Any, tag: Tag) -> Any:
    """Return the array of `_column`."""
    if "codes" in tag:
        categories = _pandas_index(decoder, pandas, tag["categories"])
        return pandas.Categorical.from_codes(_array(decoder, tag["codes"]), categories, tag["ordered"])
    if "npy" in tag:
        values = _array(decoder, tag["npy"])
        zone = tag.get("zone")
        if zone is None:
            return values
        if not isinstance(zone, str):
            zone = timezone(timedelta(seconds=zone))
        elif tag.get("zoneinfo"):
            zone = import_module("zoneinfo").ZoneInfo(zone)
        return pandas.DatetimeIndex(values).tz_localize("UTC").tz_convert(zone).array
    values = _objects(decoder, tag) if "objects" in tag else _stream(decoder, tag["arrow"]).read_all().column(0)
    if "strings" in tag:
        return _texts(pandas, values, **tag["strings"])
    if "objects" in tag:
        return values
    kind = pandas.api.types.pandas_dtype(tag["type"]) if tag["type"] else pandas.ArrowDtype(values.type)
    return kind.__from_arrow__(values).copy()  # Arrow's buffers are read-only


def _texts(pandas: Any, values: Any, *, storage: str, nan: bool) -> Any:
    """Return a column of texts. Before 2.3, pandas lacks the type with NaN, and has objects in its place."""
    numpy = import_module("numpy")
    is_old = tuple(map(int, pandas.__version__.split(".")[:2])) < (2, 3)
    missing = {"na_value": numpy.nan} if nan and not is_old else {}
    kind = pandas.StringDtype(storage.removesuffix("_numpy"), **missing)
    texts = pandas.array(values, dtype=kind) if storage == "python" else kind.__from_arrow__(values).copy()
    return texts.to_numpy(dtype=object, na_value=numpy.nan) if nan and is_old else texts


def _pandas_index(decoder: Decoder, pandas: Any, tag: Tag) -> Any:
    names = decoder.decode(tag["names"])
    if "range" in tag:
        return pandas.RangeIndex(*tag["range"], name=names[0])
    if "levels" in tag:
        levels = [_pandas_index(decoder, pandas, level) for level in tag["levels"]]
        return pandas.MultiIndex(levels, [_array(decoder, at) for at in tag["codes"]], names=names)
    values = _values(decoder, pandas, tag["column"])
    index = pandas.Index(values, dtype=values.dtype, name=names[0], tupleize_cols=False)
    return type(index)(index, freq=tag["freq"]) if "freq" in tag else index


def _series(decoder: Decoder, pandas: Any, column: Tag) -> Any:
    values = _values(decoder, pandas, column)
    return pandas.Series(values, dtype=values.dtype, copy=False)  # the type keeps pandas from inferring another


def _frame(decoder: Decoder, pandas: Any, tags: list[Tag], length: int) -> Any:
    """Return a frame with numbered rows and columns.

    pandas copies the columns of one type into one block. Large ones come straight from the file, so that is their only
    copy. With a block for each column, pandas would warn of a fragmented frame, and `frame.values` would be a copy.
    """
    mapped = decoder.mapped() if any(map(_is_large_array, tags)) else None
    columns = {}
    for number, tag in enumerate(tags):
        if mapped is not None and _is_large_array(tag):
            values = _mapped_column(decoder, tag["npy"], mapped)
        else:
            values = _values(decoder, pandas, tag)
        has_own_type = values.dtype.kind in _PLAIN_KINDS or isinstance(values, pandas.api.extensions.ExtensionArray)
        columns[number] = values if has_own_type else pandas.Series(values, dtype=values.dtype, copy=False)
    return pandas.DataFrame(columns, index=pandas.RangeIndex(length), copy=True)


def _is_large_array(column: Tag) -> bool:
    return column.keys() == {"npy"} and column["npy"][1] >= LARGE_BYTES


def _pandas_table(decoder: Decoder, pandas: Any, tag: Tag) -> Any:
    index = _pandas_index(decoder, pandas, tag["index"])
    if "column" in tag:
        table = _series(decoder, pandas, tag["column"])
        table.name = decoder.decode(tag["name"])
    else:
        table = _frame(decoder, pandas, tag["columns"], len(index))
        table.columns = _pandas_index(decoder, pandas, tag["names"])
    table.attrs = decoder.decode(tag["attrs"])
    table.index = index
    return table


_ENCODERS: Final = {"numpy": _of_numpy, "pandas": _of_pandas, "polars": _of_polars, "pyarrow": _of_arrow}
_DECODERS: Final[dict[str, Callable[[Decoder, Any, Tag], Any]]] = {
    "numpy.ndarray": lambda decoder, _, tag: _array(decoder, tag["at"]),
    "numpy.objects": lambda decoder, _, tag: _objects(decoder, tag).reshape(tag["shape"]),
    "numpy.scalar": lambda decoder, _, tag: _array(decoder, tag["at"])[()],
    "numpy.number": lambda decoder, numpy, tag: numpy.dtype(tag["type"]).type(decoder.decode(tag["v"])),
    "pyarrow.Table": lambda decoder, _, tag: _stream(decoder, tag["at"]).read_all(),
    "pyarrow.RecordBatch": lambda decoder, _, tag: _stream(decoder, tag["at"]).read_next_batch(),
    "pyarrow.ChunkedArray": lambda decoder, _, tag: _stream(decoder, tag["at"]).read_all().column(0),
    "pyarrow.Array": lambda decoder, _, tag: _stream(decoder, tag["at"]).read_next_batch().column(0),
    "polars.DataFrame": _polars_frame,
    "polars.Series": lambda decoder, polars, tag: _polars_frame(decoder, polars, tag).to_series(),
    "pandas.DataFrame": _pandas_table,
    "pandas.Series": _pandas_table,
    "pandas.array": lambda decoder, pandas, tag: _series(decoder, pandas, tag["column"]).array,
    "pandas.Index": lambda decoder, pandas, tag: _pandas_index(decoder, pandas, tag["index"]),
    "pandas.scalar": lambda decoder, pandas, tag: _series(decoder, pandas, tag["column"]).iloc[0],
    "pandas.NA": lambda _, pandas, _tag: pandas.NA,
    "pandas.NaT": lambda _, pandas, _tag: pandas.NaT,
}

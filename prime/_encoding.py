"""Values of other types than those of JSON, as tagged JSON and data (docs/design/data.md#values).

A value is data. Decoding builds the types of `_DECODERS`, and classes that this process has imported already. It calls
no constructor of such a class.
"""

from __future__ import annotations

import collections
import enum
import functools
import io
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from importlib import import_module
from pathlib import Path, PosixPath, PurePosixPath, PureWindowsPath
from typing import IO, Any, Final

from prime._basics import Fail, File
from prime._packed import PACKAGES, Packed, Unsupported, dumps, name_of, pieces

WARNINGS_MAX: Final = 3
Tag = dict[str, Any]
_MAPPINGS: Final[dict[str, Any]] = {one.__name__: one for one in (dict, collections.OrderedDict, collections.Counter)}
_FACTORIES: Final[dict[str, Any]] = {kind.__name__: kind for kind in (list, dict, set, int, float, str)}
_PATHS: Final = {"Path": Path, "PurePosixPath": PurePosixPath, "PureWindowsPath": PureWindowsPath}
_BASES: Final[dict[type, Callable[[Any], object]]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    dict: dict,
    list: list,
    tuple: tuple,
    datetime: lambda value: datetime.combine(datetime.date(value), datetime.timetz(value)),
    date: lambda value: date(value.year, value.month, value.day),
}
"""The types as which instances of their subclasses arrive."""


_ROWS: Final = ("sqlite3.Row", "sqlalchemy.Row", "sqlalchemy.LegacyRow")
_URL_MODULES: Final = ("pydantic.networks", "pydantic_core._pydantic_core")
_CURES: Final = {  # for the types that cannot be encoded, by their packages
    "duckdb": "return its df() or fetchall()",
    "numpy": "convert that array with tolist(), or fetch a query of DuckDB as a table of Arrow",
    "scipy": "write it to a file, as scipy.sparse.save_npz does, and return a prime.File",
    "sklearn": "write it to a file with joblib.dump, and return a prime.File",
}


class Row(tuple[Any, ...]):
    """A row of a database or a frame. `row[0]`, `row["sold"]`, `row.sold` and `dict(row)` read it."""

    _fields: tuple[str, ...]

    def __getitem__(self, key: Any) -> Any:
        return vars(self)[key] if isinstance(key, str) else super().__getitem__(key)

    def keys(self) -> list[str]:
        """Return the names of its values."""
        return [*self._fields]

    def _asdict(self) -> dict[str, Any]:
        return {name: self[name] for name in self._fields}


class _NoClass(Fail):
    """The reader has not imported the class of a value."""


def pack(value: object) -> Packed:
    """Encode a value. One that cannot be encoded is gone."""
    encoder = Encoder()
    about = {"type": name_of(type(value))}
    try:
        tree = dumps(encoder.encode(value))
        about |= _details(value)
    except Unsupported as error:
        cause = f"it {error}"
    except RecursionError:
        cause = "it contains itself, or is nested too deeply"
    except Exception as error:  # of a package; the function's work is done, and must not be repeated for this
        cause = f"it cannot be encoded: {type(error).__name__}: {error}"
    else:
        warnings = {"warnings": [*encoder.warnings][:WARNINGS_MAX]} if encoder.warnings else {}
        packed = Packed({"about": about, "tagged": True, **warnings}, tree, encoder.parts)
        packed.has_path = encoder.has_path
        return packed
    return Packed({"about": about, "gone": " ".join(cause.split())[:500], "by_code": True})


def to_json(value: object) -> Any:
    """Return the tree of a constant, which has no data. Raises ValueError."""
    encoder = Encoder()
    try:
        tree = encoder.encode(value)
    except Unsupported as error:
        raise ValueError(f"the value {error}") from None
    except RecursionError:
        raise ValueError("the value contains itself, or is nested too deeply") from None
    if encoder.parts:
        raise ValueError("the value contains bytes, a file, an array or a DataFrame; return it from a step")
    if encoder.warnings:
        raise ValueError(next(iter(encoder.warnings)))
    return tree


def from_json(tree: Any) -> Any:
    """Return the constant of `to_json`. Raises ValueError."""
    try:
        return unpack(tree, io.BytesIO(), None)
    except Fail as error:
        raise ValueError(str(error)) from error


def shown(tree: Any) -> Any:
    """Return a tree without its tags, as templates and the API show it."""
    if isinstance(tree, list):
        return [shown(inner) for inner in tree]
    if not isinstance(tree, dict):
        return tree
    if "$" not in tree:
        return {key: shown(inner) for key, inner in tree.items()}
    if "pairs" not in tree:
        return shown(tree["v"])
    return {as_text(shown(key)): shown(inner) for key, inner in tree["pairs"]}


def as_text(plain: object) -> str:
    """Return a text as it is, and other JSON encoded."""
    return plain if isinstance(plain, str) else dumps(plain).decode()


def _details(value: Any) -> dict[str, Any]:
    """Return what the description of a value has besides its type."""
    if type(value) in (list, tuple, set, frozenset) and len(kinds := {*map(type, value)}) == 1:
        return {"type": f"{type(value).__name__}[{name_of(kinds.pop())}]", "length": len(value)}
    if isinstance(value, dict | list | tuple | set | frozenset):
        return {"length": len(value)}
    if _package(type(value)) not in PACKAGES:
        return {}
    from prime import _tables

    return _tables.details(value)


class Encoder:
    """The encoder of one value. parts: its data. warnings: what does not arrive as it was."""

    def __init__(self) -> None:
        self.parts: list[Any] = []
        self.warnings: dict[str, None] = {}
        self.has_path = False
        self._size = 0

    def add(self, part: Any) -> list[int]:
        """Add data, and return its offset and size."""
        self.parts.append(part)
        self._size += len(part)
        return [self._size - len(part), len(part)]

    def encode(self, value: Any) -> Any:
        """Return the tree of a value. Raises Unsupported."""
        kind = type(value)
        if value is None or kind is bool or (kind is str and _is_utf8(value)):
            return value
        if kind in (int, float) and abs(value) <= sys.float_info.max:
            return value
        if kind is list:
            return [self.encode(inner) for inner in value]
        if kind is dict and all(type(key) is str and key != "$" and _is_utf8(key) for key in value):
            return {key: self.encode(inner) for key, inner in value.items()}
        for encode in (self._scalar, self._collection, self._row, self._instance):
            if tag := encode(value):
                return tag
        return self._as_base(value)

    def _scalar(self, value: Any) -> Tag | None:
        kind = type(value)
        if kind in (float, complex, date) or _is(kind, "decimal", "Decimal") or _is(kind, "uuid", "UUID"):
            return {"$": kind.__name__, "v": str(value)}
        if kind in (datetime, time):
            return {"$": kind.__name__, "v": value.isoformat(), **self._zone(value), "fold": value.fold}
        if kind is timedelta:
            return {"$": "timedelta", "v": str(value), "of": [value.days, value.seconds, value.microseconds]}
        if kind in (PosixPath, PurePosixPath, PureWindowsPath):
            self.has_path = True
            return {"$": "Path" if kind is PosixPath else kind.__name__, "v": self.encode(str(value))}
        if kind is int:
            return {"$": "int", "v": hex(value)}
        return self._data(value)

    def _data(self, value: Any) -> Tag | None:
        kind = type(value)
        if kind in (bytes, bytearray):
            return {"$": kind.__name__, "v": f"{len(value)} bytes", "at": self.add(bytes(value))}
        if kind is str:  # with a lone surrogate, as in the name of a file that is not UTF-8
            shown = value.encode(errors="replace").decode()
            return {"$": "str", "v": shown, "at": self.add(value.encode(errors="surrogatepass"))}
        return self._file(value) if isinstance(value, File) else None

    def _file(self, value: File) -> Tag:
        from prime._files import FilePart, entries_of, source_of

        if not (source := source_of(value)).is_dir():
            return {"$": "file", "v": self.encode(value.path.name), "at": self.add(FilePart(source))}
        entries = [[name, None if part is None else self.add(part)] for name, part in entries_of(source)]
        name = Path(os.path.normpath(value.path)).name
        return {"$": "folder", "v": self.encode(name), "entries": self.add(dumps(self.encode(entries)))}

    def _row(self, value: Any) -> Tag | None:
        """Return the tree of a row whose class no reader can have; None for any other value."""
        kind = type(value)
        name = f"{_package(kind)}.{kind.__name__}"
        is_unnamed = _is_named_tuple(kind) and _found(kind.__module__, kind.__qualname__) is None
        if not (kind is Row or is_unnamed or name in _ROWS):
            return None
        if kind is not Row:
            self.warnings[f"a {name} arrives as a tuple with named fields"] = None
        names = value._fields if hasattr(value, "_fields") else value.keys()
        return {"$": "row", "v": self.encode([*value]), "fields": [*map(str, names)]}

    def _zone(self, value: datetime | time) -> Tag:
        """Return what the text of a time lacks of its zone."""
        zone = value.tzinfo
        if zone is None:
            return {}
        if type(zone) is timezone:
            name = zone.tzname(None)
            return {} if name == timezone(zone.utcoffset(None)).tzname(None) else {"name": name}
        if type(zone).__module__.startswith("pytz"):  # it has no `fold`, so ZoneInfo could choose another offset
            self.warnings["a time with a pytz time zone arrives with a fixed UTC offset; use zoneinfo"] = None
        elif key := getattr(zone, "key", None):
            return {"zone": key}
        elif zone.utcoffset(None) is None:
            self.warnings[f"a time with a {type(zone).__name__} arrives with a fixed UTC offset; use zoneinfo"] = None
        return {}

    def _collection(self, value: Any) -> Tag | None:
        kind = type(value)
        if kind in (set, frozenset):  # sorted, so that equal sets have equal bytes in every process
            return {"$": kind.__name__, "v": [self.encode(inner) for inner in sorted(value, key=repr)]}
        if kind is tuple:
            return {"$": "tuple", "v": [self.encode(inner) for inner in value]}
        if kind is range:
            return {"$": "range", "v": repr(value), "of": [value.start, value.stop, value.step]}
        if kind in _MAPPINGS.values():
            return {"$": kind.__name__, "pairs": self._pairs(value)}
        if kind is collections.defaultdict and value.default_factory in _FACTORIES.values():
            return {"$": "defaultdict", "pairs": self._pairs(value), "of": value.default_factory.__name__}
        return None

    def _pairs(self, value: Mapping[Any, Any]) -> list[list[Any]]:
        return [[self.encode(key), self.encode(inner)] for key, inner in value.items()]

    def _instance(self, value: Any) -> Tag | None:
        """Return the tree of an object whose class a package or the user has defined."""
        kind = type(value)
        named = {"class": f"{kind.__module__}:{kind.__qualname__}"}
        if isinstance(value, enum.Enum):
            member = value.name if value.name in kind.__members__ else None  # flags can be combined
            opaque = {} if isinstance(value, str | int | float) else {"opaque": True}  # it does not equal its value
            return {"$": "enum", **named, "v": self.encode(value.value), "name": member, **opaque}
        if _is_url(kind.__module__, kind.__qualname__) and not isinstance(value, str):  # pydantic 1 has texts
            return {"$": "url", **named, "v": str(value)}
        if _is_named_tuple(kind):
            return {"$": "namedtuple", **named, "v": self.encode([*value]), "fields": [*kind._fields]}
        if _is_model(kind):
            state = dict(value.__getstate__())
            return {"$": "model", **named, "v": self.encode(state.pop("__dict__")), "state": self.encode(state)}
        if hasattr(kind, "__dataclass_fields__") and not isinstance(value, (*_BASES, BaseException)):
            return {"$": "dataclass", **named, **self._attributes(value)}
        if _package(kind) not in PACKAGES:
            return None
        from prime import _tables

        return _tables.encode(self, value)

    def _attributes(self, value: Any) -> Tag:
        """Return the fields of a dataclass, and the attributes that its `__post_init__` may have added."""
        import dataclasses

        names = [field.name for field in dataclasses.fields(value)]
        fields = {name: getattr(value, name) for name in names if hasattr(value, name)}
        more = {
            name: inner
            for name, inner in getattr(value, "__dict__", {}).items()
            if name not in (*fields, "__orig_class__")
            and not isinstance(getattr(type(value), name, None), functools.cached_property)
        }
        return {"v": self.encode(fields), "more": self.encode(more), "fields": names}

    def _as_base(self, value: Any) -> Any:
        name = name_of(type(value))
        for base, convert in _BASES.items():
            if isinstance(value, base) or (base is dict and _is(type(value), "sqlalchemy.engine", "RowMapping")):
                self.warnings[f"a {name} arrives as a {base.__name__}; convert it yourself"] = None
                return self.encode(convert(value))
        cure = "return a list" if isinstance(value, Iterator) else "return its data, or a prime.File"
        raise Unsupported(f"has a {name}, which prime cannot encode; {_CURES.get(_package(type(value)), cure)}")


def _package(kind: type) -> str:
    return kind.__module__.partition(".")[0].lstrip("_")


def _is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def _is_url(module: str, name: str) -> bool:
    return module in _URL_MODULES and name.endswith(("Url", "Dsn"))


def _is_utf8(text: str) -> bool:
    try:
        return text.isascii() or bool(text.encode())
    except UnicodeEncodeError:
        return False


def _is(kind: type, module: str, name: str) -> bool:
    """Return whether a type is that of a module, without importing the module."""
    return kind is getattr(sys.modules.get(module), name, None)


def _is_model(kind: type) -> bool:
    return issubclass(kind, getattr(sys.modules.get("pydantic.main"), "BaseModel", ())) and hasattr(
        kind, "model_fields"
    )


# -- decoding ----------------------------------------------------------------------------------------------------------


def unpack(tree: Any, file: IO[bytes], folder: Path | None) -> Any:
    """Return the value of a tree. file: at the start of its data. folder: see `_values.load`. Raises prime.Fail."""
    try:
        return Decoder(file, folder).decode(tree)
    except ImportError as error:
        raise Fail(f"it needs the package {error.name}; add that to the packages of this job") from None
    except (Fail, OSError, MemoryError):
        raise
    except Exception as error:
        raise Fail(f"{type(error).__name__}: {error}") from error


class Decoder:
    """The decoder of one value."""

    def __init__(self, file: IO[bytes], folder: Path | None) -> None:
        self._file = file
        self._start = file.tell()
        self._folder = folder
        self._in_key = False

    def decode(self, tree: Any) -> Any:
        """Return the value of a tree."""
        if type(tree) is list:
            return [self.decode(inner) for inner in tree]
        if type(tree) is not dict:
            return tree
        if "$" not in tree:
            return {key: self.decode(inner) for key, inner in tree.items()}
        try:
            return self._tagged(tree)
        except (_NoClass, ModuleNotFoundError):
            if not _has_plain_form(tree):
                raise
        plain = self.decode(tree["v"])
        plain = tuple(plain) if self._in_key and type(plain) is list else plain
        _warn_of_class(tree.get("class", ""), type(plain).__name__)
        return plain

    def key(self, tree: Any) -> Any:
        """Return the value of a tree that is the key of a mapping, or an element of a set."""
        outer, self._in_key = self._in_key, True
        value = self.decode(tree)
        self._in_key = outer
        return value

    def _tagged(self, tree: Tag) -> Any:
        if tree["$"].partition(".")[0] in PACKAGES:
            from prime import _tables

            return _tables.decode(self, tree)
        if tree["$"] not in _DECODERS:
            raise Fail(f"it has the type {tree['$']!r}, which this release of prime does not know")
        return _DECODERS[tree["$"]](self, tree)

    def read(self, at: list[int]) -> bytes:
        """Return a range of the data."""
        if len(data := self.file_at(at).read(at[1])) != at[1]:
            raise EOFError("its data is incomplete")
        return data

    def file_at(self, at: list[int]) -> IO[bytes]:
        """Return the file, at the start of a range of the data."""
        self._file.seek(self._start + at[0])
        return self._file

    def mapped(self) -> memoryview | None:
        """Return the whole file without a copy; None if it cannot be mapped into memory. A change stays private."""
        import mmap

        try:
            return memoryview(mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_COPY))
        except OSError:  # it is no real file, or its file system lacks this
            return None

    def read_tree(self, at: list[int]) -> Any:
        """Return the value of a tree that is in the data."""
        return self.decode(json.loads(self.read(at)))

    def pairs(self, tag: Tag) -> dict[Any, Any]:
        """Return the content of a mapping."""
        return {self.key(key): self.decode(inner) for key, inner in tag["pairs"]}

    def file(self, tag: Tag) -> File:
        """Return a copy of a file or a folder, in a new folder of its own."""
        import tempfile

        from prime._files import checked_name

        name = checked_name(self.decode(tag["v"]))
        below = self.read_tree(tag["entries"]) if "entries" in tag else []
        entries = [(Path(name, *map(checked_name, path.split("/"))), at) for path, at in below]
        home = Path(tempfile.mkdtemp(prefix="prime-file-", dir=self._folder))
        for path, at in [(Path(), None), (Path(name), tag.get("at")), *entries]:
            if at is not None:
                self._file.seek(self._start + at[0])
                with (home / path).open("xb") as copy:
                    copy.writelines(pieces(self._file, at[1]))
                continue
            (home / path).mkdir(exist_ok=True)
            if self._folder is not None:
                (home / path).chmod(0o777)  # the agent deletes it, perhaps as another user
        return File(home / name)


def _has_plain_form(tag: Tag) -> bool:
    """Return whether a reader without the class of a value can take its number, text or list, as in 0.22.0."""
    return (tag["$"] in ("enum", "namedtuple", "numpy.number") and "opaque" not in tag) or "is_text" in tag


@functools.cache  # once for all values of a task
def _warn_of_class(named: str, plain: str) -> None:
    module, _, name = named.partition(":")
    cure = f"import {module} at the top of the module that reads it" if named else "add numpy to this job's packages"
    sys.stderr.write(f"warning: a {name or 'NumPy value'} was loaded as a plain {plain}; to keep its type, {cure}\n")


def _row(decoder: Decoder, tag: Tag) -> Row:
    row = Row(decoder.decode(tag["v"]))
    named = [*zip(tag["fields"], row, strict=True)]
    vars(row).update(reversed(named), _fields=tuple(tag["fields"]))  # the first of two equal names counts
    return row


def _url(_decoder: Decoder, tag: Tag) -> object:
    module, _, name = tag["class"].partition(":")
    if not _is_url(module, name):
        raise Fail(f"expected a URL of pydantic, got {name} of {module}")
    return getattr(import_module(module), name)(tag["v"])


def _decimal(_decoder: Decoder, tag: Tag) -> object:
    from decimal import Decimal

    return Decimal(tag["v"])


def _uuid(_decoder: Decoder, tag: Tag) -> object:
    from uuid import UUID

    return UUID(tag["v"])


def _time(_decoder: Decoder, tag: Tag) -> object:
    value = datetime.fromisoformat(tag["v"]) if tag["$"] == "datetime" else time.fromisoformat(tag["v"])
    zone: tzinfo | None = value.tzinfo
    if "zone" in tag:
        from zoneinfo import ZoneInfo

        zone = ZoneInfo(tag["zone"])
    elif "name" in tag:
        zone = timezone(value.utcoffset() or timedelta(), tag["name"])
    return value.replace(tzinfo=zone, fold=tag["fold"])


def _found(module: str, name: str) -> object:
    """Return an object of an imported module, or None. It reads only namespaces, because a `__getattr__` can import."""
    found: object = sys.modules.get(module)
    for part in name.split("."):
        found = object.__getattribute__(found, "__dict__").get(part) if isinstance(found, type | type(sys)) else None
    return found


def _class(tag: Tag, is_right: Callable[[type], bool]) -> Any:
    """Return a class that this process has imported."""
    module, _, name = tag["class"].partition(":")
    found = _found(module, name)
    if found is None and tag["$"] == "model":  # such as Page[int], which no module has by that name
        models = _subclasses(getattr(sys.modules.get("pydantic.main"), "BaseModel", bool))
        found = next((one for one in models if (one.__module__, one.__qualname__) == (module, name)), None)
    if found is None:
        cure = "define it at the top level of a module" if "<locals>" in name else f"import {module} at its top"
        raise _NoClass(f"it has the class {name} of {module}, which the reader's module has not imported; {cure}")
    if not isinstance(found, type) or not is_right(found):
        raise Fail(f"it has the {tag['$']} {name} of {module}, which is something else here")
    return found


def _subclasses(kind: type) -> Iterator[type]:
    direct: list[type] = type.__subclasses__(kind)
    for inner in direct:
        yield inner
        yield from _subclasses(inner)


def _check_fields(tag: Tag, sent: object, known: object) -> None:
    if sent != known:
        change = f"it has the fields {sent} of {tag['class'].partition(':')[2]}, and the class now has {known}"
        raise Fail(f"{change}; run its producer again")


def _enum(decoder: Decoder, tag: Tag) -> object:
    kind = _class(tag, lambda found: issubclass(found, enum.Enum))
    if tag["name"] is None and issubclass(kind, enum.Flag):
        return kind(int(decoder.decode(tag["v"])))
    if tag["name"] not in kind.__members__:
        raise Fail(f"it has {kind.__name__}.{tag['name']}, which no longer exists; run its producer again")
    return kind.__members__[tag["name"]]


def _namedtuple(decoder: Decoder, tag: Tag) -> object:
    kind = _class(tag, _is_named_tuple)
    _check_fields(tag, tag["fields"], [*kind._fields])
    return tuple.__new__(kind, decoder.decode(tag["v"]))


def _dataclass(decoder: Decoder, tag: Tag) -> object:
    import dataclasses

    kind = _class(tag, dataclasses.is_dataclass)
    names = [field.name for field in dataclasses.fields(kind)]
    fields = decoder.decode(tag["v"])
    _check_fields(tag, sorted(tag["fields"]), sorted(names))
    value = object.__new__(kind)
    for name in filter(fields.__contains__, names):
        object.__setattr__(value, name, fields[name])
    if tag["more"]:
        vars(value).update(decoder.decode(tag["more"]))
    return value


def _model(decoder: Decoder, tag: Tag) -> object:
    kind = _class(tag, _is_model)
    fields = decoder.decode(tag["v"])
    _check_fields(tag, sorted(fields.keys() & kind.model_fields.keys()), sorted(kind.model_fields))
    value = object.__new__(kind)
    value.__setstate__({**decoder.decode(tag["state"]), "__dict__": fields})
    return value


_DECODERS: Final[dict[str, Callable[[Decoder, Tag], object]]] = {
    "tuple": lambda decoder, tag: tuple(decoder.decode(tag["v"])),
    "set": lambda decoder, tag: set(map(decoder.key, tag["v"])),
    "frozenset": lambda decoder, tag: frozenset(map(decoder.key, tag["v"])),
    **dict.fromkeys(_MAPPINGS, lambda decoder, tag: _MAPPINGS[tag["$"]](decoder.pairs(tag))),
    **dict.fromkeys(_PATHS, lambda decoder, tag: _PATHS[tag["$"]](decoder.decode(tag["v"]))),
    "defaultdict": lambda decoder, tag: collections.defaultdict(_FACTORIES[tag["of"]], decoder.pairs(tag)),
    "range": lambda _, tag: range(*tag["of"]),
    "int": lambda _, tag: int(tag["v"], 16),
    "float": lambda _, tag: float(tag["v"]),
    "complex": lambda _, tag: complex(tag["v"]),
    "str": lambda decoder, tag: decoder.read(tag["at"]).decode(errors="surrogatepass"),
    "bytes": lambda decoder, tag: decoder.read(tag["at"]),
    "bytearray": lambda decoder, tag: bytearray(decoder.read(tag["at"])),
    "date": lambda _, tag: date.fromisoformat(tag["v"]),
    "timedelta": lambda _, tag: timedelta(*tag["of"]),
    "datetime": _time,
    "time": _time,
    "Decimal": _decimal,
    "UUID": _uuid,
    "file": Decoder.file,
    "folder": Decoder.file,
    "row": _row,
    "url": _url,
    "enum": _enum,
    "namedtuple": _namedtuple,
    "dataclass": _dataclass,
    "model": _model,
}

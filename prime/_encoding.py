"""Values of other types than those of JSON, as tagged JSON and data (docs/design/values.md).

A value is data. Decoding builds the types of `_DECODERS`, and classes that this process has imported already. It calls
no constructor of such a class.
"""

from __future__ import annotations

import collections
import enum
import functools
import io
import json
import sys
from collections.abc import Callable, Iterator, Mapping
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from pathlib import Path, PosixPath, PurePosixPath, PureWindowsPath
from typing import IO, Any, Final

from prime._basics import Fail, File
from prime._packed import PACKAGES, Packed, Unsupported, dumps, name_of, pieces

WARNINGS_MAX: Final = 3
Tag = dict[str, Any]
_COLLECTIONS: Final[dict[str, Any]] = {kind.__name__: kind for kind in (tuple, set, frozenset)}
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


class _FilePart:
    """The bytes of a file, which are read when the value is written."""

    def __init__(self, path: Path) -> None:
        if not path.is_file():
            raise Unsupported(f"names {path}, which is no file")
        with path.open("rb") as file:
            self._path, self._size = path, file.seek(0, 2)

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[bytes]:
        with self._path.open("rb") as file:
            yield from pieces(file, self._size)


def pack(value: object) -> Packed:
    """Encode a value. One that cannot be encoded is gone."""
    encoder, about = Encoder(), {"type": name_of(type(value))}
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
        return Packed({"about": about, "tagged": True, **warnings}, tree, encoder.parts)
    return Packed({"about": about, "gone": " ".join(cause.split())[:500]})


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
        raise ValueError("the value has bytes, a file, an array or a frame; return it from a step")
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
    if type(value).__module__.partition(".")[0] not in PACKAGES:
        return {}
    from prime import _tables

    return _tables.details(value)


class Encoder:
    """The encoder of one value. parts: its data. warnings: what does not arrive as it was."""

    def __init__(self) -> None:
        self.parts: list[Any] = []
        self.warnings: dict[str, None] = {}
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
        return self._scalar(value) or self._collection(value) or self._instance(value) or self._as_base(value)

    def _scalar(self, value: Any) -> Tag | None:
        kind = type(value)
        if kind in (float, complex, date) or _is(kind, "decimal", "Decimal") or _is(kind, "uuid", "UUID"):
            return {"$": kind.__name__, "v": str(value)}
        if kind in (datetime, time):
            return {"$": kind.__name__, "v": value.isoformat(), **self._zone(value), "fold": value.fold}
        if kind is timedelta:
            return {"$": "timedelta", "v": str(value), "of": [value.days, value.seconds, value.microseconds]}
        if kind in (PosixPath, PurePosixPath, PureWindowsPath):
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
        if isinstance(value, File):
            return {"$": "file", "v": self.encode(value.path.name), "at": self.add(_FilePart(value.path))}
        return None

    def _zone(self, value: datetime | time) -> Tag:
        """Return what the text of a time lacks of its zone."""
        zone = value.tzinfo
        if zone is None:
            return {}
        if type(zone) is timezone:
            name = zone.tzname(None)
            return {} if name == timezone(zone.utcoffset(None)).tzname(None) else {"name": name}
        if type(zone).__module__.startswith("pytz"):  # it has no `fold`, so ZoneInfo could choose another offset
            self.warnings["a time with a zone of pytz arrives with its offset from UTC; use zoneinfo"] = None
        elif key := getattr(zone, "key", None):
            return {"zone": key}
        elif zone.utcoffset(None) is None:
            self.warnings[f"a time with a {type(zone).__name__} arrives with its offset from UTC; use zoneinfo"] = None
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
            return {"$": "enum", **named, "v": self.encode(value.value), "name": member}
        if isinstance(value, tuple) and hasattr(kind, "_fields"):
            return {"$": "namedtuple", **named, "v": self.encode([*value]), "fields": [*kind._fields]}
        if _is_model(kind):
            state = dict(value.__getstate__())
            return {"$": "model", **named, "v": self.encode(state.pop("__dict__")), "state": self.encode(state)}
        if hasattr(kind, "__dataclass_fields__") and not isinstance(value, (*_BASES, BaseException)):
            return {"$": "dataclass", **named, **self._attributes(value)}
        if kind.__module__.partition(".")[0] not in PACKAGES:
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

    def _as_base(self, value: object) -> Any:
        name = name_of(type(value))
        for base, convert in _BASES.items():
            if isinstance(value, base):
                self.warnings[f"a {name} arrives as a {base.__name__}; convert it yourself"] = None
                return self.encode(convert(value))
        cure = "return a list" if isinstance(value, Iterator) else "return its data, or a prime.File"
        raise Unsupported(f"has a {name}, which prime cannot encode; {cure}")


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
        self._file, self._start, self._folder = file, file.tell(), folder

    def decode(self, tree: Any) -> Any:
        """Return the value of a tree."""
        if type(tree) is list:
            return [self.decode(inner) for inner in tree]
        if type(tree) is not dict:
            return tree
        if "$" not in tree:
            return {key: self.decode(inner) for key, inner in tree.items()}
        if tree["$"].partition(".")[0] in PACKAGES:
            from prime import _tables

            return _tables.decode(self, tree)
        if tree["$"] not in _DECODERS:
            raise Fail(f"it has the type {tree['$']!r}, which this release of prime does not know")
        return _DECODERS[tree["$"]](self, tree)

    def read(self, at: list[int]) -> bytes:
        """Return a range of the data."""
        self._file.seek(self._start + at[0])
        if len(data := self._file.read(at[1])) != at[1]:
            raise EOFError("its data is incomplete")
        return data

    def read_tree(self, at: list[int]) -> Any:
        """Return the value of a tree that is in the data."""
        return self.decode(json.loads(self.read(at)))

    def pairs(self, tag: Tag) -> dict[Any, Any]:
        """Return the content of a mapping."""
        return {self.decode(key): self.decode(inner) for key, inner in tag["pairs"]}

    def file(self, tag: Tag) -> File:
        """Return a copy of a file, in a new folder of its own."""
        import tempfile

        name = self.decode(tag["v"])
        if name in ("", ".", "..") or PurePosixPath(name).name != name or Path(name).name != name:
            raise Fail(f"expected the name of a file without a folder, got {name!r}")
        path = Path(tempfile.mkdtemp(prefix="prime-file-", dir=self._folder)) / name
        if self._folder is not None:
            path.parent.chmod(0o777)  # the agent deletes it, perhaps as another user
        self._file.seek(self._start + tag["at"][0])
        with path.open("xb") as copy:
            copy.writelines(pieces(self._file, tag["at"][1]))
        return File(path)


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


def _class(tag: Tag, is_right: Callable[[type], bool]) -> Any:
    """Return a class that this process has imported. It reads only namespaces, because a `__getattr__` can import."""
    module, _, name = tag["class"].partition(":")
    found: object = sys.modules.get(module)
    for part in name.split("."):
        found = object.__getattribute__(found, "__dict__").get(part) if isinstance(found, type | type(sys)) else None
    if found is None and tag["$"] == "model":  # such as Page[int], which no module has by that name
        models = _subclasses(getattr(sys.modules.get("pydantic.main"), "BaseModel", bool))
        found = next((one for one in models if (one.__module__, one.__qualname__) == (module, name)), None)
    if found is None:
        cure = "define it at the top level of a module" if "<locals>" in name else f"import {module} at its top"
        raise Fail(f"it has the class {name} of {module}, which the reader's module has not imported; {cure}")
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
    kind = _class(tag, lambda found: issubclass(found, tuple) and hasattr(found, "_fields"))
    _check_fields(tag, tag["fields"], [*kind._fields])
    return tuple.__new__(kind, decoder.decode(tag["v"]))


def _dataclass(decoder: Decoder, tag: Tag) -> object:
    import dataclasses

    kind = _class(tag, dataclasses.is_dataclass)
    names, fields = [field.name for field in dataclasses.fields(kind)], decoder.decode(tag["v"])
    _check_fields(tag, sorted(tag["fields"]), sorted(names))
    value = object.__new__(kind)
    for name in filter(fields.__contains__, names):
        object.__setattr__(value, name, fields[name])
    if tag["more"]:
        vars(value).update(decoder.decode(tag["more"]))
    return value


def _model(decoder: Decoder, tag: Tag) -> object:
    kind, fields = _class(tag, _is_model), decoder.decode(tag["v"])
    _check_fields(tag, sorted(fields.keys() & kind.model_fields.keys()), sorted(kind.model_fields))
    value = object.__new__(kind)
    value.__setstate__({**decoder.decode(tag["state"]), "__dict__": fields})
    return value


_DECODERS: Final[dict[str, Callable[[Decoder, Tag], object]]] = {
    **dict.fromkeys(_COLLECTIONS, lambda decoder, tag: _COLLECTIONS[tag["$"]](decoder.decode(tag["v"]))),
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
    "enum": _enum,
    "namedtuple": _namedtuple,
    "dataclass": _dataclass,
    "model": _model,
}

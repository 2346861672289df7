"""The return value of a function as a file, and back (docs/design/values.md).

Every task compiles the modules that it imports. This one therefore has only what JSON values need.
"""

from __future__ import annotations

import json
import os
import sys

import prime

TYPE_CHECKING = False  # `typing` takes longer to import than all of this module
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path
    from typing import IO, Any, Final

    _Entry = dict[str, Any]

RETURN_KEY: Final = "return_value"
BYTES_MAX: Final = 1024 * 1024  # the limits of `agent/jobspec/task_outputs.py`
DEPTH_MAX: Final = 32
MAGIC: Final = b"#prime-value "
BASE64: Final = b"#prime-base64 "  # before a value with data, in the message of a pod
IDLE: Final = {"position": -1, "label": "no items", "hash": ""}  # the only item of an empty list


class Packed:
    """An encoded value. parts: its data, each as bytes or as a file with its size."""

    def __init__(self, header: dict[str, Any], tree: bytes = b"", parts: Sequence[Any] = ()) -> None:
        self.header, self.tree, self.parts = {**header, "tree": len(tree)}, tree, parts
        self.head = MAGIC + json.dumps(self.header, separators=(",", ":")).encode() + b"\n"
        self.size = len(self.head) + len(tree) + sum(map(len, parts))

    def __iter__(self) -> Iterator[bytes | memoryview]:
        yield self.head + self.tree
        for part in self.parts:
            yield from [part] if isinstance(part, bytes | memoryview) else part

    def gone(self, cause: str) -> Packed:
        """Return what stands for this value if it cannot be kept."""
        return Packed({"about": self.header["about"], "gone": cause})


def pack(value: object) -> Packed:
    """Encode a value. One that cannot be encoded is gone."""
    about: dict[str, Any] = {"type": "None" if value is None else type(value).__name__}
    try:
        if _is_json(value):
            return Packed(
                {"about": about | ({"length": len(value)} if isinstance(value, dict | list) else {})}, dumps(value)
            )
    except (RecursionError, UnicodeEncodeError):
        pass
    from prime import _encoding

    return _encoding.pack(value)


def _is_json(value: Any) -> bool:
    """Return whether JSON keeps a value with all its types."""
    kind = type(value)
    if kind is dict:
        return all(type(key) is str and _is_json(inner) for key, inner in value.items())
    if kind is list:
        return all(map(_is_json, value))
    return bool(abs(value) <= sys.float_info.max) if kind in (int, float) else kind in (str, bool) or value is None


def dumps(tree: object) -> bytes:
    """Return JSON in its shortest form."""
    return json.dumps(tree, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def load(file: IO[bytes], folder: Path | None = None) -> Any:
    """Return the value in a file. folder: gets the copies of files; default: a temporary one. Raises prime.Fail."""
    header = json.loads(file.readline().removeprefix(MAGIC))
    if "gone" in header:
        raise prime.Fail(header["gone"])
    if "url" in header:
        from prime import _transfer

        with _transfer.downloaded(header, folder) as copy:
            return load(copy, folder)
    tree = json.loads(file.read(header["tree"]))
    if not header.get("tagged"):
        return tree
    from prime import _encoding

    return _encoding.unpack(tree, file, folder)


def write(folder: Path, value: object) -> None:
    """Leave the value of a task for its agent. Raises OSError."""
    packed = _leave(folder, pack(value))
    for warning in packed.header.get("warnings", ()):
        sys.stderr.write(f"warning: {warning}\n")
    if "gone" in packed.header:
        sys.stderr.write(f"warning: the return value is not kept: {packed.header['gone']}\n")


def write_items(folder: Path, values: Sequence[object]) -> None:
    """Leave the elements of a list, so that each item of a `for_each` can get its own. Raises prime.Fail, OSError."""
    from prime import _transfer

    if cause := _leave(folder, _transfer.pack_items(values)).header.get("gone"):
        raise prime.Fail(f"the list for for_each cannot be kept: {cause}")


def _leave(folder: Path, packed: Packed) -> Packed:
    """Write a value, and return what has reached the agent."""
    if packed.size > BYTES_MAX or packed.parts or "PRIME_VALUE_ROOM" in os.environ:
        from prime import _transfer

        return _transfer.leave(folder, packed)
    save(folder / "out" / "value", packed)
    return packed


def save(path: Path, packed: Packed) -> None:
    """Write a file that the agent can read, whichever user it has."""
    with path.open("wb") as file:
        os.fchmod(file.fileno(), 0o644)
        file.writelines(packed)


class Inputs:
    """The values that an agent has put into `in/` of an attempt. Its methods raise prime.Fail if one is gone."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._read: dict[str, Any] = {}

    def ticks(self, job: str) -> list[_Entry]:
        """Return the entries for the ticks of an upstream job."""
        return list(self._json(".inputs.json")[job])

    def step(self, name: str) -> Any:
        """Return the value of a step of this run."""
        return self.value(self._json(".values/run.json")["steps"][name], f"the step {name}")

    def item(self) -> Any:
        """Return the element of the list that this item is for."""
        return self.value(self._json(".values/run.json")["item"], "this item")

    def value(self, entry: _Entry, producer: str) -> Any:
        """Return the value of a tick, a step or an item: None unless it has succeeded, and a list for a `for_each`."""
        if entry.get("state", "success") != "success":
            return None
        if "results" in entry:
            return [self.value(item, producer) for item in entry["results"]]
        if "value" in entry:
            try:
                with (self._folder / "in" / ".values" / entry["value"]).open("rb") as file:
                    return load(file, self._folder / "out")
            except prime.Fail as error:
                raise prime.Fail(f"the value of {producer} is not available: {error}") from error.__cause__
        if entry.get("note"):  # outputs were dropped, such as one with a secret
            raise prime.Fail(f"the value of {producer} is incomplete: {entry['note']}")
        return decode(entry.get("outputs", {}))

    def _json(self, name: str) -> Any:
        if name not in self._read:
            self._read[name] = json.loads((self._folder / "in" / name).read_bytes())
        return self._read[name]


# -- JSON as outputs: for calls that an earlier release has applied, templates and pods --------------------------------


def encode(value: object) -> bytes:
    """Return the outputs for a return value, as JSON. Raises ValueError with the rest of a sentence."""
    outputs = value if isinstance(value, dict) and value and RETURN_KEY not in value else {RETURN_KEY: value}
    try:
        check(outputs)
        data = dumps(outputs)
    except ValueError as error:
        raise ValueError(f"is not JSON: {error}") from None
    if len(data) > BYTES_MAX:
        raise ValueError(f"has {len(data)} bytes, and the limit is {BYTES_MAX}; return a path or the name of a table")
    return data


def check(value: object, depth: int = 0) -> None:
    """Raise ValueError unless JSON keeps a value as it is. A tuple counts as a list."""
    if isinstance(value, dict | list | tuple):
        if depth > DEPTH_MAX:
            raise ValueError(f"it is nested deeper than {DEPTH_MAX} levels")
        if isinstance(value, dict) and (keys := [key for key in value if not isinstance(key, str)]):
            raise ValueError(f"expected texts as keys, got {type(keys[0]).__name__}")
        for inner in value.values() if isinstance(value, dict) else value:
            check(inner, depth + 1)
    elif isinstance(value, int | float):
        if not abs(value) <= sys.float_info.max:
            raise ValueError("it has a number that is too large, or NaN")
    elif value is not None and not isinstance(value, str):
        raise ValueError(f"expected texts, numbers, booleans, None, lists and dicts, got {type(value).__name__}")


def decode(outputs: dict[str, Any]) -> Any:
    """Return the value that `encode` was given."""
    return outputs[RETURN_KEY] if outputs.keys() == {RETURN_KEY} else outputs

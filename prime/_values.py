"""The return value of a function as a file, and back (docs/design/data.md#values).

Every task compiles the modules that it imports. This one therefore has only what JSON values need.
"""

from __future__ import annotations

import json
import os
import sys

from prime._basics import REPORTS, TABLES, Fail, Skip
from prime._contract import INPUTS_FILE, RUN_FILE, VALUE_ROOM, VALUES_FOLDER
from prime._packed import BYTES_MAX, MAGIC, Packed, decode, dumps, encode, save

TYPE_CHECKING = False  # `typing` takes longer to import than all of this module
if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from pathlib import Path
    from typing import IO, Any

    from prime._data_report import DataReport

    _Entry = dict[str, Any]

__all__ = ["Inputs", "decode", "encode", "load", "pack", "write", "write_items"]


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


def load(file: IO[bytes], folder: Path | None = None) -> Any:
    """Return the value in a file. folder: gets the copies of files; default: a temporary one. Raises prime.Fail."""
    header = json.loads(file.readline().removeprefix(MAGIC))
    if "gone" in header:
        raise Fail(header["gone"])
    if "skipped" in header:
        raise Skip("the item that was to return its value was skipped")
    if "url" in header:
        from prime import _transfer

        with _transfer.downloaded(header, folder) as copy:
            return load(copy, folder)
    tree = json.loads(file.read(header["tree"]))
    if not header.get("tagged"):
        return tree
    from prime import _encoding

    return _encoding.unpack(tree, file, folder)


def write(folder: Path, value: object, state: dict[str, Any] | None = None) -> set[str]:
    """Leave the value of a task for its agent, and return the real paths of the files in it. Raises OSError.

    state: the changes of its job's state.
    """
    encoded = pack(value)
    whole = _with_tables(encoded)
    packed = _leave(folder, Packed({**whole.header, "state": state}, whole.tree, whole.parts) if state else whole)
    for warning in packed.header.get("warnings", ()):
        sys.stderr.write(f"warning: {warning}\n")
    if "gone" in packed.header:
        sys.stderr.write(f"warning: the return value was not saved: {packed.header['gone']}\n")
    for report in REPORTS:
        report.has_value = value is not None
        _add_value(report, encoded)
        report.leave(folder)
    return {os.path.realpath(part.path) for part in whole.parts if hasattr(part, "path")}


def _add_value(report: DataReport, value: Packed) -> None:
    if value.has_path:
        report.give_up("its return value contains a Path, whose file can change; return a prime.File")
    else:
        report.add("value", value.content())


def _with_tables(packed: Packed) -> Packed:
    """Return a value with what `prime.wrote` has reported. That never takes it beyond what a pod can return."""
    if not any(TABLES):
        return packed
    from prime import _wrote

    room = _wrote.BYTES_MAX
    if VALUE_ROOM in os.environ and not os.environ.get("OPTIMUS_HOST"):  # a part may become base64
        room = min(room, int(os.environ[VALUE_ROOM]) * 2 // 3 - packed.size)
    tables = _wrote.within(TABLES[-1], room)
    return Packed({**packed.header, "tables": tables}, packed.tree, packed.parts) if tables else packed


def write_items(folder: Path, values: Sequence[object], skipped: Collection[int] = ()) -> None:
    """Leave the elements of a list, so that each item of a `for_each` can get its own. Raises prime.Fail, OSError.

    skipped: the positions that stand for skipped items. The items for these are skipped too.
    """
    from prime import _transfer

    nothing = Packed({"about": {"type": "None"}, "skipped": True}, dumps(None))
    elements = [nothing if position in skipped else pack(value) for position, value in enumerate(values)]
    if cause := _leave(folder, _transfer.pack_items(elements)).header.get("gone"):
        raise Fail(f"the list for for_each cannot be kept: {cause}")


def _leave(folder: Path, packed: Packed) -> Packed:
    """Write a value, and return what has reached the agent."""
    if packed.size > BYTES_MAX or packed.parts or VALUE_ROOM in os.environ:
        from prime import _transfer

        return _transfer.leave(folder, packed)
    save(folder / "out" / "value", packed)
    return packed


class Inputs:
    """The values that an agent has put into `in/` of an attempt. Its methods raise prime.Fail if one is gone.

    skipped: the positions of the skipped items in the last results of a `for_each` that were read.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.skipped: set[int] = set()
        self._read: dict[str, Any] = {}

    def ticks(self, job: str) -> list[_Entry]:
        """Return the entries for the ticks of an upstream job."""
        return list(self._json(INPUTS_FILE)[job])

    def partitions(self, job: str) -> list[str] | None:
        """Return the sorted keys that a fan-in reads from an upstream family, or None if the input is a single job."""
        names = self._json(INPUTS_FILE)
        if job in names:
            return None
        return sorted(name.removeprefix(f"{job}.") for name in names if name.startswith(f"{job}."))

    def step(self, name: str) -> Any:
        """Return the value of a step of this run."""
        return self.value(self._json(RUN_FILE)["steps"][name], f"the step {name}")

    def item(self) -> Any:
        """Return the element of the list that this item is for."""
        return self.value(self._json(RUN_FILE)["item"], "this item")

    def value(self, entry: _Entry, producer: str) -> Any:
        """Return the value of a tick, a step or an item: None unless it has succeeded, and a list for a `for_each`."""
        if entry.get("state", "success") != "success":
            return None
        if "results" in entry:
            self.skipped = {at for at, item in enumerate(entry["results"]) if item.get("state") == "skipped"}
            return [self.value(item, producer) for item in entry["results"]]
        if "value" in entry:
            try:
                with (self._folder / "in" / VALUES_FOLDER / entry["value"]).open("rb") as file:
                    return load(file, self._folder / "out")
            except Fail as error:
                raise Fail(f"the value of {producer} is not available: {error}") from error.__cause__
        if entry.get("note"):  # outputs were dropped, such as one with a secret
            raise Fail(f"the value of {producer} is incomplete: {entry['note']}")
        return decode(entry.get("outputs", {}))

    def _json(self, name: str) -> Any:
        if name not in self._read:
            self._read[name] = json.loads((self._folder / "in" / name).read_bytes())
        return self._read[name]

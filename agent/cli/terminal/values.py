"""The descriptions of the values that Python functions have returned."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api

VALUES_MAX: Final = 20
COLUMNS_MAX: Final = 10
UNITS: Final = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))


def show_values(outputs: Sequence[api.OutputsView]) -> None:
    """Print a line for each value. Those that are gone come first, as a run may have thousands."""
    values = [(one["instance"], value) for one in outputs if (value := one.get("value"))]
    for instance, value in sorted(values, key=lambda pair: not pair[1]["gone"])[:VALUES_MAX]:
        formatting.sentence(formatting.cell(f"{instance} returned {described(value)}"))
    if len(values) > VALUES_MAX:
        formatting.sentence(f"and {len(values) - VALUES_MAX} more values; `prime run outputs -o json` lists them all")


def size_text(size: int) -> str:
    """Return a number of bytes as a text such as `21.0 MiB`."""
    return next((f"{size / one:.1f} {unit}" for unit, one in UNITS if size >= one), f"{size} B")


def described(value: api.ValueView) -> str:
    """Return a text such as `pandas.DataFrame, 1,000 x 2, 21.0 MiB; columns id (int64), day (object)`."""
    extent = "" if value["length"] is None else f"length {value['length']:,}"
    shape = " x ".join(f"{number:,}" for number in value["shape"] or ())
    size = size_text(value["size"]) if value["size"] else ""
    columns = [f"{column['name']} ({column['type']})" for column in value["columns"][:COLUMNS_MAX]]
    columns += ["..."] if len(value["columns"]) > COLUMNS_MAX else []
    parts = (
        ", ".join(filter(None, (value["type"], shape or extent, size))),
        columns and f"columns {', '.join(columns)}",
        value["url"] and f"stored at {value['url']}",
        value["gone"] and f"gone: {value['gone']}",
    )
    return "; ".join(map(str, filter(None, parts)))

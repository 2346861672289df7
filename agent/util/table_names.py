"""The names of tables: their short form, and the marks that stand for more than one name."""

from __future__ import annotations

from typing import Final

SQL: Final = "sql://"  # begins the name of a table in a database
DATE: Final = "*"  # a number that changes with the scheduled time
WILDCARD: Final = "…"  # any text


def whole_name(name: str, project: str) -> str:
    """Return the name of a resource. One without `://` is that of a table which the project's `sql` jobs write."""
    return name if "://" in name else f"{SQL}{project}/{name}"


def short_name(name: str, project: str) -> str:
    """Return the name of a resource as the jobs of a project can write it."""
    return name.removeprefix(f"{SQL}{project}/")

"""The names of tables: their short form, and the marks that stand for more than one name."""

from __future__ import annotations

from typing import Final, NamedTuple

SQL: Final = "sql://"  # begins the name of a table in a database
BIGQUERY: Final = "bigquery://"  # the same for the `bq2bq` plugin of Optimus
DATE: Final = "*"  # a number that changes with the scheduled time
WILDCARD: Final = "…"  # any text


def whole_name(name: str, project: str) -> str:
    """Return the name of a resource. One without `://` is that of a table which the project's `sql` jobs write."""
    return name if "://" in name else f"{SQL}{project}/{name}"


def short_name(name: str, project: str) -> str:
    """Return the name of a resource as the jobs of a project can write it."""
    return name.removeprefix(f"{SQL}{project}/")


class NameParts(NamedTuple):
    """The parts of `sql://DATABASE/CATALOG.SCHEMA.TABLE` or `bigquery://CATALOG:SCHEMA.TABLE`; "" = omitted."""

    database: str
    catalog: str
    schema: str
    table: str


def name_parts(name: str) -> NameParts:
    """Split the name of a SQL or BigQuery table."""
    database, _slash, path = name.partition("://")[2].rpartition("/")
    parts = ["", "", *path.replace("`", "").replace(":", ".").rsplit(".", 2)]
    return NameParts(database, *parts[-3:])

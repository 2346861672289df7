"""The connection to the warehouse, which the Python tasks of all jobs share."""

import os
from typing import Any


def connect() -> Any:
    """Return a connection to `$URL` that commits each statement. Parameters are written as $1, $2."""
    url = os.environ["URL"]
    if url.startswith("duckdb:"):
        import duckdb

        return duckdb.connect(url.removeprefix("duckdb:///"))
    import psycopg

    return psycopg.connect(url, autocommit=True, cursor_factory=psycopg.RawCursor)

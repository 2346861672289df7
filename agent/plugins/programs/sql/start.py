"""The start of the task `sql`: finds an interpreter with the driver for the config URL, and runs `task` in it."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from prime._contract import FORK_SERVER

from .. import environment
from ..reporting import Failure
from .url import DUCKDB, POSTGRESQL, SQLITE, parse_url

TASK: Final = f"{__package__}.task"
_MODULES: Final = {POSTGRESQL: "psycopg", DUCKDB: "duckdb", SQLITE: "sqlite3", "": "sqlalchemy"}
_PACKAGES: Final = {
    POSTGRESQL: ("psycopg[binary]>=3.2",),
    DUCKDB: ("duckdb>=1.1", "pytz"),  # DuckDB needs pytz to return a time with a zone
    SQLITE: (),
    "": ("sqlalchemy>=2",),
}


def packages(driver: str, named: list[str]) -> list[str]:
    """Return the packages of the config, and those that a driver needs and the config does not name."""

    def name(requirement: str) -> str:
        return re.split(r"[^\w.-]", requirement)[0].lower()

    names = set(map(name, named))
    return [*(package for package in _PACKAGES[driver] if name(package) not in names), *named]


def main() -> None:
    """Replace this process by the task."""
    if FORK_SERVER in os.environ:
        from ..warm import become_server

        become_server("sql.start")
    python, arguments = command()
    environment.execute(python, *arguments)


def warm_up() -> list[str]:
    """Return the module of the driver, for a fork server."""
    return [_MODULES[parse_url(os.environ["URL"]).driver]]


def command(*, for_server: bool = False) -> tuple[Path, Sequence[str]]:
    """Set the folder and the variables of the task, and return its interpreter with the arguments."""
    try:
        url = parse_url(os.environ.get("URL", ""))
    except Failure as failure:
        sys.exit(failure.report())
    python = environment.prepare(packages=packages(url.driver, environment.words("PACKAGES")), may_build=not for_server)
    return python, environment.module_arguments("sql.task")


if __name__ == "__main__":
    main()

"""The dbt for the second runner's tests: dbt 1.12's command line, or dbt 2's preview under `make dbt-preview`.

As a program, it installs the preview and runs pytest in a network namespace that has only loopback. dbt 2 would
otherwise try to download its drivers. Its releases are never installed, because they download their binary.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from agent.plugins.programs.dbt.command_line import FORCED
from agent.project import children
from tests.cli.terminal import prime
from tests.plugins.real_packages import CACHE, dbt_python

PREVIEW: Final = "dbt==2.0.0rc196"
DRIVER: Final = Path(sys.prefix, "libduckdb")
IS_PREVIEW: Final = os.environ.get("PRIME_TEST_DBT2") == "1"
NO_TELEMETRY: Final = {"DBT_SEND_ANONYMOUS_USAGE_STATS": "false", "DO_NOT_TRACK": "1"}
TESTS: Final = ("tests/plugins/test_dbt2.py", "tests/e2e/test_dbt2.py")
_CONTENT: Final = """
import duckdb, json, sys
database = duckdb.connect(sys.argv[1])
names = [name for name, in database.sql("show tables").fetchall()]
print(json.dumps({name: sorted(database.table(name).fetchall(), key=repr) for name in names}, default=str))
"""


@dataclass(frozen=True)
class Installed:
    """first: an interpreter with dbt 1.12 and DuckDB. second: the one on which the second runner is tested."""

    first: str
    second: str

    @property
    def variables(self) -> dict[str, str]:
        """What the second runner needs beside its interpreter."""
        return NO_TELEMETRY | ({"LD_LIBRARY_PATH": str(DRIVER / "lib")} if IS_PREVIEW else {FORCED: "1"})

    @property
    def config(self) -> dict[str, str]:
        """The config of a task that uses the second runner."""
        return {"INSTALL": "false", "PYTHON": self.second, **self.variables}

    def tables(self, database: Path) -> dict[str, list[Any]]:
        """Return the rows of each table and view."""
        found: dict[str, list[Any]] = json.loads(subprocess.check_output([self.first, "-c", _CONTENT, database]))
        return found


def installed() -> Installed:
    """Return the interpreters, and refuse to start the preview where it could reach a network."""
    with tempfile.TemporaryDirectory() as scratch:
        first = dbt_python("duckdb", "1.12", Path(scratch))
    if not IS_PREVIEW:
        return Installed(first, first)
    assert [name for _index, name in socket.if_nameindex()] == ["lo"], "run the preview with `make dbt-preview`"
    return Installed(first, _preview_python())


def _preview_python() -> str:
    with tempfile.TemporaryDirectory() as scratch, patch.dict(os.environ, {"PRIME_PYTHON_CACHE": str(CACHE)}):
        Path(scratch, "in").mkdir()
        return children.installed(Path(scratch), {"PACKAGES": PREVIEW})[0]


def main(arguments: list[str]) -> int:
    installed()
    _preview_python()
    demo = prime("test", Path(__file__).parents[2] / "examples/rentals", env={"PRIME_PYTHON_CACHE": str(CACHE)})
    assert demo.code == 0, demo.out + demo.err  # it has installed the demo's packages
    if not (DRIVER / "lib/libduckdb.so").exists():
        subprocess.run(["micromamba", "create", "-qy", "-p", DRIVER, "-c", "conda-forge", "libduckdb=1.5"], check=True)
    isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    variables = {**os.environ, **NO_TELEMETRY, "PRIME_TEST_DBT2": "1", "LONG": "1"}
    return subprocess.call([*isolated, sys.executable, "-m", "pytest", *(arguments or TESTS)], env=variables)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""Attempts that install real packages. All tests share one cache for them, which lasts as long as `.venv`."""

from __future__ import annotations

import json
import os
import sys
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from agent.config.task_environment import DEVELOPMENT
from agent.project import children
from executors.local.python_tools import PythonCache
from tests.plugins.attempts import Host

CACHE: Final = Path(sys.prefix, "python-cache")
"""Also the setting `python-cache` for agents of tests."""
DBT_DUCKDB: Final = "dbt-core==1.10.23 dbt-duckdb==1.12.0"
DBT_POSTGRES: Final = "dbt-core==1.10.23 dbt-postgres==1.11.0"


def online_host(root: Path) -> Host:
    """Return a host with the shared cache. Its attempts need `online()` in their config."""
    host = Host(root)
    host.cache = PythonCache(CACHE, 2**32)
    host.cache.create(None)
    return host


def online() -> dict[str, str]:
    """Return the config with which an attempt reaches the package index of this machine."""
    found = {name: value for name, value in os.environ.items() if any(fnmatchcase(name, one) for one in DEVELOPMENT)}
    return {**found, "HOME": str(Path.home()), "UV_OFFLINE": os.environ.get("UV_OFFLINE", "0")}


def dbt_python(adapter: str, version: str, scratch: Path) -> str:
    """Return an interpreter with dbt 1.10 or 1.12, and the adapter `duckdb` or `postgres`."""
    packages = DBT_DUCKDB if adapter == "duckdb" else DBT_POSTGRES
    variables = {"PRIME_PYTHON_CACHE": str(CACHE)}
    if version == "1.12":
        packages = packages.replace("1.10.23", "1.12.8")
        variables["UV_OVERRIDE"] = str(Path(__file__).with_name("without_parser.txt"))
    (scratch / "in").mkdir()
    with patch.dict(os.environ, variables):
        return children.installed(scratch, {"PACKAGES": packages})[0]


def outputs_of(host: Host) -> dict[str, Any]:
    """Return the outputs of the newest attempt."""
    path = host.attempts[-1] / "out/outputs.json"
    return json.loads(path.read_text()) if path.exists() else {}

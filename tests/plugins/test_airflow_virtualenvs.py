"""The interpreter of `PythonVirtualenvOperator`. `tests/e2e/dags/test_virtualenvs.py` runs the real operator."""

from __future__ import annotations

import os
import sys
from types import ModuleType

import pytest

from agent.plugins.programs.airflow.virtualenvs import share_environment

OWN = f"{sys.version_info.major}.{sys.version_info.minor}"
INTERPRETER = os.path.realpath(sys.executable)
OPERATORS = """
def prepare_virtualenv(venv_directory, python_bin):
    return python_bin

class PythonVirtualenvOperator:
    system_site_packages = False

    def execute_callable(self):
        python = f"python{self.python_version}" if self.python_version else "python"
        return self.python_version, prepare_virtualenv(venv_directory="venv", python_bin=python)
"""


@pytest.mark.parametrize(
    ("install", "asked", "version_in_cache_key", "python"),
    [
        ("true", None, OWN, INTERPRETER),
        ("true", OWN, OWN, INTERPRETER),
        ("true", "3.7", "3.7", "python3.7"),
        ("false", None, None, "python"),
    ],
)
def test_the_operator_gets_the_tasks_python_unless_it_asks_for_another(
    monkeypatch: pytest.MonkeyPatch, install: str, asked: str | None, version_in_cache_key: str | None, python: str
) -> None:
    module = ModuleType("airflow.providers.standard.operators.python")
    exec(OPERATORS, vars(module))
    monkeypatch.setitem(sys.modules, module.__name__, module)
    monkeypatch.setenv("INSTALL", install)
    share_environment()
    operator = module.PythonVirtualenvOperator()
    operator.python_version = asked
    assert operator.execute_callable() == (version_in_cache_key, python)

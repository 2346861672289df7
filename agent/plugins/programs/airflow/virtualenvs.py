"""The task's Python and Airflow's packages for `PythonVirtualenvOperator`, as in Airflow's image.

The operator asks uv for `python`. uv skips virtual environments on the PATH, and would find the agent's Python instead
of the task's, so it gets the interpreter's path.

Airflow's image installs its packages in the user's site directory, which `system_site_packages` inherits. prime
installs them in a virtual environment, which it does not. The operator therefore gets a temporary user site directory
that links to them. Anything that the task installs there leaves the cached environment untouched.
"""

from __future__ import annotations

import os
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from ..environment import flag

USER_BASE: Final = "PYTHONUSERBASE"
_OWN_VERSION: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
_OPERATOR_MODULES: Final = ("airflow.operators.python", "airflow.providers.standard.operators.python")


def share_environment() -> None:
    """Patch the operator, if the DAG file has imported it. In the project's own image, the image's layout applies."""
    if not flag("INSTALL", default=True):
        return
    for module in filter(None, map(sys.modules.get, _OPERATOR_MODULES)):
        if operator_class := vars(module).get("PythonVirtualenvOperator"):
            _patch(operator_class)
            _use_own_interpreter(module)


def _patch(operator_class: Any) -> None:
    def execute_callable(operator: Any) -> Any:
        operator.python_version = operator.python_version or _OWN_VERSION  # it is part of a cached environment's key
        if not operator.system_site_packages or USER_BASE in os.environ:
            return original(operator)
        with _user_base(operator):
            return original(operator)

    original = operator_class.execute_callable
    operator_class.execute_callable = execute_callable


def _use_own_interpreter(module: Any) -> None:
    """Create the environments for the task's own version of Python with the task's interpreter."""

    def prepare_virtualenv(venv_directory: str, python_bin: str, *arguments: Any, **options: Any) -> Any:
        is_own = python_bin in ("python3", f"python{_OWN_VERSION}")
        return original(
            venv_directory, os.path.realpath(sys.executable) if is_own else python_bin, *arguments, **options
        )

    original = module.prepare_virtualenv
    module.prepare_virtualenv = prepare_virtualenv


@contextmanager
def _user_base(operator: Any) -> Iterator[None]:
    """Give the operator's subprocesses the user site directory: pip, and the function even with `inherit_env=False`."""
    own_variables = operator.env_vars
    with tempfile.TemporaryDirectory(prefix="user-base-") as base:
        site = Path(sysconfig.get_path("purelib", sysconfig.get_preferred_scheme("user"), {"userbase": base}))
        site.mkdir(parents=True)
        (site / "airflow.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!a})\n")
        os.environ[USER_BASE] = base
        operator.env_vars = {USER_BASE: base, **(own_variables or {})}
        try:
            yield
        finally:
            operator.env_vars = own_variables
            del os.environ[USER_BASE]

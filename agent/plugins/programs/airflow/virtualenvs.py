"""Airflow's packages for `PythonVirtualenvOperator` with `system_site_packages`.

Airflow's image installs its packages in the user's site directory, which such a virtual environment inherits. prime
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
_OPERATOR_MODULES: Final = ("airflow.operators.python", "airflow.providers.standard.operators.python")


def share_packages() -> None:
    """Patch the operator, if the DAG file has imported it. In the project's own image, the image's layout applies."""
    if not flag("INSTALL", default=True) or USER_BASE in os.environ:
        return
    for module in filter(None, map(sys.modules.get, _OPERATOR_MODULES)):
        if operator_class := vars(module).get("PythonVirtualenvOperator"):
            _patch(operator_class)


def _patch(operator_class: Any) -> None:
    def execute_callable(operator: Any) -> Any:
        if not operator.system_site_packages:
            return original(operator)
        with _user_base(operator):
            return original(operator)

    original = operator_class.execute_callable
    operator_class.execute_callable = execute_callable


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

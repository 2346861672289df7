"""Prints the names through which the installed Airflow can ask something of prime. It runs in Airflow's environment."""

import importlib
import inspect
import json
import pkgutil
import sys
import typing
from pathlib import Path

import airflow


def arguments(kind):
    """Return the named arguments of a class's constructor."""
    parameters = inspect.signature(kind.__init__).parameters.values()
    named = (one.name for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD))
    return [name for name in named if name != "self" and not name.startswith("_")]


def timetables(package):
    """Return the public timetable classes in a package."""
    modules = pkgutil.iter_modules(importlib.import_module(package).__path__, f"{package}.")
    members = (inspect.getmembers(importlib.import_module(module.name), inspect.isclass) for module in modules)
    classes = (kind for found in members for _name, kind in found if kind.__module__.startswith(package))
    return {kind for kind in classes if kind.__name__[0] != "_" and is_timetable(kind)}


def is_timetable(kind):
    return any(base.__name__ in ("Timetable", "BaseTimetable") for base in kind.__mro__[1:])


if airflow.__version__.startswith("2."):  # it has no supervisor
    from airflow.models import DAG, BaseOperator

    found = {}
    tables = timetables("airflow.timetables")
else:
    from airflow.sdk import DAG, BaseOperator
    from airflow.sdk.api.datamodels._generated import DagRun, TIRunContext
    from airflow.sdk.execution_time.comms import ToSupervisor

    messages = typing.get_args(typing.get_args(ToSupervisor)[0])
    found = {
        "message": [message.model_fields["type"].default for message in messages],
        "context field": [*TIRunContext.model_fields, *(f"dag_run.{name}" for name in DagRun.model_fields)],
    }
    tables = timetables("airflow.timetables") | timetables("airflow.sdk.definitions.timetables")

found["DAG argument"] = arguments(DAG)
found["task argument"] = arguments(BaseOperator)
found["timetable"] = [table.__name__ for table in tables]
found["timetable argument"] = [name for table in tables for name in arguments(table)]
Path(sys.argv[1]).write_text(json.dumps(found))

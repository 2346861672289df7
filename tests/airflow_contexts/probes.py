"""What the DAGs in `dags.py` record. Airflow's triggerer imports this module too."""

import enum
import time
from collections.abc import Mapping
from datetime import date

from shared import mark

_OF_INSTANCE_2 = "dag_id run_id task_id map_index try_number max_tries state start_date end_date queue pool"
_OF_RUN_2 = """
    dag_id run_id run_type state conf execution_date data_interval_start data_interval_end queued_at start_date end_date
    external_trigger clear_number
"""
_OF_EVENT = "extra source_dag_id source_run_id source_task_id source_map_index timestamp partition_key"


def fields(value, path):
    """Yield the path and the JSON of each part of a value. An opaque object is represented by its class."""
    value = getattr(value, "__wrapped__", value) if type(value).__name__ == "Proxy" else value
    kind = type(value).__name__
    if isinstance(value, enum.Enum):
        yield path, value.value
    elif value is None or isinstance(value, bool | int | float | str):
        yield path, value
    elif isinstance(value, date):
        yield path, f"datetime {value.isoformat()}"
    elif isinstance(value, list | tuple):
        yield f"{path}.length", len(value)
        for index, item in enumerate(value):
            yield from fields(item, f"{path}.{index}")
    elif (parts := _parts(value, kind)) is None:
        yield path, f"<{kind}>"
    else:
        for name, part in parts.items():
            yield from fields(part, f"{path}.{name}")


def _parts(value, kind):
    if isinstance(value, dict):
        return value
    if kind == "TriggeringAssetEventsAccessor":
        return {asset.name: events for asset, events in value.items()}
    if names := getattr(type(value), "model_fields", None):
        return {name: getattr(value, name, None) for name in names}
    if names := {"DagRun": _OF_RUN_2, "TaskInstance": _OF_INSTANCE_2, "DatasetEvent": _OF_EVENT}.get(kind):
        return {name: getattr(value, name, None) for name in names.split()}
    return dict(value) if isinstance(value, Mapping) and kind == "ParamsDict" else None


def record(kind, dag_id, values):
    """Record the fields of a context. `task_instance` repeats `ti`."""
    named = (name for name in values if name != "task_instance")
    mark(f"{dag_id} {kind}", {path: found for name in named for path, found in fields(values[name], name)})


def task_context(**context):
    """Record a task's context, and wait for the run's deadline if it has one."""
    instance = context["ti"]
    earlier = None if "loop" in context else instance.xcom_pull(task_ids=instance.task_id, include_prior_dates=True)
    record("task", instance.dag_id, {**context, "prior_xcom": earlier})
    if getattr(context["dag"], "deadline", None):
        time.sleep(5)
    if context["task"].retries >= instance.try_number:
        raise ValueError("the first try fails")
    return str(context["dag_run"].data_interval_start)


def dag_callback(context):
    record("callback", context["dag"].dag_id, context)


async def deadline_callback(context):
    record("deadline", context["dag_run"]["dag_id"], context)

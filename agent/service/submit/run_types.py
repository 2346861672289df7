"""The check of a DAG's `allowed_run_types` when a run is requested. Airflow itself checks the DAG's schedule."""

from __future__ import annotations

from typing import Final

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.runtable.rows.audit import BY_TASK
from agent.service.context import Context
from agent.service.jobs.dag_descriptions import description_of
from prime._dag_runs import BY_OPERATOR, ON_ASSETS

BACKFILL: Final = "backfill"
MANUAL: Final = "manual"


def requested_type(bundle: Bundle, requested_by: str) -> str:
    """Return the `run_type` of a run that a user or a task requests."""
    kind = str(bundle.params.get("run_id", "")).partition("__")[0]
    if kind in ON_ASSETS:
        return kind
    return BY_OPERATOR if requested_by.startswith(BY_TASK) else MANUAL


async def refuse_run_type(context: Context, bundle: Bundle, run_type: str) -> None:
    """Raise Refusal("invalid") if a job is a DAG that does not allow a type of run. A test may start any DAG."""
    if run_type in ON_ASSETS or context.replica.table.is_test(bundle.project):
        return
    dag = await description_of(context, bundle)
    if dag is None or not (allowed := dag["allowed_run_types"]):
        return
    if run_type == BY_OPERATOR and tuple(dag["release"]) < (3, 3):
        run_type = MANUAL
    if run_type not in allowed:
        text = f"the DAG {dag['dag_id']} does not allow {run_type} runs; its allowed_run_types are {', '.join(allowed)}"
        raise Refusal("invalid", text, 422, hint=f"add {run_type} to allowed_run_types, and apply the DAG")

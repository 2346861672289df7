"""DAGs of Airflow 3 that ask a person."""

import time
from datetime import timedelta

from airflow.providers.standard.operators import hitl
from airflow.sdk import Param
from shared import DAG, empty, mark, marks, task

SOON = timedelta(seconds=1)


def answer_of(context):
    instance = context["ti"]
    found = instance.xcom_pull(task_ids=instance.task_id, map_indexes=instance.map_index)
    assert found["responded_at"].tzinfo
    return [instance.try_number, found["chosen_options"], found["params_input"], bool(found["responded_by_user"])]


def asks(operator, name, **options):
    return operator(task_id=name, subject=f"{name}?", on_success_callback=marks(name, answer_of), **options)


with DAG("people", schedule=None, max_active_tasks=2):
    form = {"rows": Param(10, type="integer", minimum=1), "note": "none"}
    asks(hitl.HITLEntryOperator, "form", params=form, body="Key: {{ var.value.api_key }}")
    hitl.ApprovalOperator(task_id="veto", subject="Publish?") >> empty("publish")

    @task(execution_timeout=300 * SOON)
    def watch(ti):
        for state in ("awaiting_input", "success"):
            while not ti.get_ti_count("people", task_ids=["veto"], run_ids=[ti.run_id], states=[state]):
                time.sleep(0.5)
            mark("watched", state)

    watch()
    ways = {"Left": "left", "Middle": "middle", "Right": "right"}
    branch = hitl.HITLBranchOperator(
        task_id="way", subject="Way?", options=[*ways], options_mapping=ways, multiple=True
    )
    branch >> [empty(name) for name in ways.values()]
    asks(hitl.HITLOperator, "lazy", options=["a", "b"], defaults="b", params={"size": 3}, response_timeout=SOON)
    failure = marks("late", lambda context: type(context["exception"]).__name__)
    asks(hitl.ApprovalOperator, "late", response_timeout=SOON, on_failure_callback=failure)
    each = hitl.HITLOperator.partial(task_id="each", options=["keep", "drop"]).expand(subject=["One?", "Two?"])
    task(lambda found: mark("each", [one["chosen_options"] for one in found]), task_id="total")(each.output)

with DAG("insisting", schedule=None, default_args={"retries": 1, "retry_delay": SOON}):
    notifier = marks("notified", lambda context: context["ti"].try_number)
    asks(hitl.ApprovalOperator, "again", fail_on_reject=True, notifiers=[notifier])

"""The DAG of Airflow that CI runs: values, a branch, a mapped task, a retry, a failure, a deferral and callbacks."""

from datetime import timedelta

from remote import Remote
from shared import DAG, BaseHook, Variable, empty, mark, marks, task

FAILED = marks("dag.failed", lambda c: [c["ds"], c["dag_run"].state, c["ti"].task_id, c["ti"].map_index])

with DAG("basics", schedule=None, params={"unit": "g"}, on_failure_callback=FAILED):

    @task
    def sizes(params=None, ti=None):
        print("counting in", params["unit"], "for", Variable.get("stage"))
        ti.xcom_push(key="path", value=f"s3://lake/{Variable.get('stage')}")
        return [{"z": 1, "a": params["unit"]}, {"z": 0, "a": BaseHook.get_connection("my-lake").login}]

    @task(
        retries=1, retry_delay=timedelta(0), on_failure_callback=marks("invert.failed", lambda c: str(c["exception"]))
    )
    def invert(size, ti=None):
        mark("invert", [ti.map_index, ti.try_number, size])
        return 1 / size["z"]

    @task.branch(trigger_rule="one_success")
    def choose(values):
        mark("choose", list(values))
        return "left"

    inverted = invert.expand(size=sizes())
    inverted >> empty("strict")
    choose(inverted) >> [empty("left"), empty("right")] >> empty("join", trigger_rule="none_failed_min_one_success")
    Remote(task_id="remote", awaited="remote.submitted")

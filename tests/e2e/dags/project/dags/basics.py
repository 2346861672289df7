"""The DAG of Airflow that CI runs: values, a branch, a mapped task, a retry, a failure, a deferral and callbacks."""

from datetime import timedelta

from remote import Remote
from shared import DAG, BaseHook, empty, mark, marks, task

with DAG("basics", schedule=None, params={"unit": "g"}, on_failure_callback=marks("dag.failed", lambda c: c["ds"])):

    @task
    def sizes(params=None):
        print("counting in", params["unit"])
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

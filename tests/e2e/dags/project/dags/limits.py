"""DAGs of Airflow whose tasks meet a limit of prime, die, or use the other keys of a namespace."""

import os
import signal
import time
from datetime import datetime, timedelta

from remote import Remote
from shared import DAG, BaseHook, CronDataIntervalTimetable, Variable, mark, marks, standard, task

with DAG("limits", schedule=None):
    task(lambda: "x" * 2**20, task_id="large")()
    task(lambda: {"key": Variable.get("api-key")}, task_id="secret")()
    task(lambda: os.environ["PASSWORD"], task_id="secret_of_env")()
    task(lambda: Variable.delete("stage"), task_id="changes")()
    task(lambda: os.kill(os.getpid(), signal.SIGKILL), task_id="killed", on_failure_callback=marks("killed"))()

    @task(execution_timeout=timedelta(seconds=1))
    def slow():
        time.sleep(600)

    @task
    def odd():
        return {"b": 1.5, "a": (1, 2)}

    @task
    def read(value):
        mark("odd", [list(value), value["a"]])

    @task
    def tells():
        os.environ["AIRFLOW_CONN_VAULT"] = "generic://user:of-a-backend@host"  # not a secret that prime knows
        print(password := BaseHook.get_connection("vault").password)
        raise ValueError(password)

    slow()
    tells()
    read(odd())

with DAG(
    "setting", schedule=CronDataIntervalTimetable("0 2 * * *", "UTC"), start_date=datetime(2026, 1, 1), catchup=False
):
    text = "{{ macros.shouting.shout(var.value.bucket) }} $GREETING {{ ts }} {{ data_interval_start }}"
    before = "{{ prev_data_interval_start_success }}"
    standard("operators.bash.BashOperator")(task_id="say", bash_command=f'echo "{text} {before}"')

with DAG("outage", schedule=None):

    @task
    def sleeps():
        if mark("sleeps") == 1:
            time.sleep(600)

    sleeps()
    Remote(task_id="remote", awaited="gate")

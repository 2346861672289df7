"""Files between tasks: in folders that last, and in the copy of the project that does not."""

import os
from pathlib import Path

from shared import DAG, marks, standard, task  # for airflow

HOME, PROJECT = Path(os.environ["AIRFLOW_HOME"]), Path(__file__).parent.parent

with DAG("kept", schedule=None):

    @task
    def write():
        for way, folder in {"cwd": Path(), "file": PROJECT, "home": HOME}.items():
            with (folder / "data" / "ways.txt").open("a") as file:
                file.write(f"{way} ")
        rate = Path("dags/rates/rate.csv")
        rate.write_text(rate.read_text() + "+")
        return {"paths": [str(HOME / "data/ways.txt"), f"{PROJECT}/dags/../data/ways.txt"]}

    @task
    def read(written):
        if written is not None:  # `job exec` runs one task, without the value of the other
            assert all(map(os.path.exists, written["paths"]))
        return [(HOME / "data/ways.txt").read_text(), (HOME / "dags/rates/rate.csv").read_text()]

    read(write())

with DAG("lost", schedule=None, template_searchpath="/opt/airflow/dags/rates"):
    bash = standard("operators.bash.BashOperator")
    script = "cd $AIRFLOW_HOME; echo 2{% include 'rate.csv' %} > dags/fixed.csv; echo > report.txt; echo > notes.tmp"
    first = bash(task_id="first", bash_command=script, retries=1, on_failure_callback=marks("lost.failed"))
    first >> bash(task_id="last", bash_command=script, trigger_rule="all_done")

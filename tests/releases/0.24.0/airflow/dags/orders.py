"""Tasks that pass a file through /tmp and read mounted files, one with a password. The DAG's callback fails."""

# ruff: noqa: T201  what these tasks print is compared

import os
import tempfile
from pathlib import Path

from airflow.configuration import conf
from airflow.sdk import DAG, task


def alert(context):
    print("wrote callback of", context["dag_run"].dag_id)
    raise ConnectionRefusedError


with DAG("orders", schedule=None, on_success_callback=alert):

    @task
    def extract():
        with tempfile.NamedTemporaryFile("w", delete=False) as file:
            file.write(Path("/opt/airflow/dags/rates.csv").read_text())
        return file.name

    @task
    def load(path):
        print("wrote rate", Path(path).read_text().strip())
        print("wrote database", conf.get("shop", "database").rpartition("/")[2])
        print("wrote workspace", os.environ.get("WORKSPACE"))
        Path(path).unlink()

    load(extract())

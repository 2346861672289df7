"""Airflow 3: an API server and a scheduler with the LocalExecutor. BENCH_DATABASE is the URL of its PostgreSQL."""

from __future__ import annotations

import os
import secrets
import subprocess
import time
from datetime import datetime
from pathlib import Path
from typing import Final

from tests.bench.runs.drivers.order import ROW, Order, poll, request

DAGS: Final = """\
from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import DAG, chain

for name, count in {steps!r}.items():
    with DAG(name, is_paused_upon_creation=False):
        steps = [BashOperator(task_id=f"step{{n}}", bash_command={script!r}, do_xcom_push=False) for n in range(count)]
        if name == {row!r}:
            chain(*steps)
"""


def configure(order: Order, url: str) -> None:
    """Write the DAGs, and put the settings into the environment."""
    dags = Path(order.folder, "dags")
    dags.mkdir()
    (dags / "pipelines.py").write_text(DAGS.format(steps=order.steps, script=order.script, row=ROW))
    settings = {
        "API__BASE_URL": url,
        "API_AUTH__JWT_SECRET": secrets.token_hex(64),
        "CORE__EXECUTION_API_SERVER_URL": f"{url}/execution/",
        "CORE__EXECUTOR": "LocalExecutor",
        "CORE__LOAD_EXAMPLES": False,
        "CORE__MAX_ACTIVE_TASKS_PER_DAG": order.at_once,
        "CORE__MP_START_METHOD": "fork",
        "CORE__PARALLELISM": order.at_once,
        "CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": True,
        "DATABASE__SQL_ALCHEMY_CONN": os.environ["BENCH_DATABASE"].replace("://", "+psycopg2://"),
        "LOGGING__LOGGING_LEVEL": "WARNING",
        "SCHEDULER__MAX_TIS_PER_QUERY": 0,  # as many as may run
        "SCHEDULER__SCHEDULER_IDLE_SLEEP_TIME": 0.05,  # by default a step waits up to 1 s for the scheduler
        "WORKERS__EXECUTION_API_TIMEOUT": 60,  # else a busy machine fails steps
    }
    os.environ.update({f"AIRFLOW__{key}": str(value) for key, value in settings.items()}, AIRFLOW_HOME=order.folder)


def main() -> None:
    """Start the servers and measure."""
    order = Order.given()
    url = f"http://127.0.0.1:{order.port}"
    configure(order, url)
    subprocess.run(["airflow", "db", "migrate"], check=True)
    subprocess.run(["airflow", "dags", "reserialize"], check=True)  # so no DAG processor takes CPU time
    servers = (
        subprocess.Popen(["airflow", "api-server", "--host", "127.0.0.1", "--port", str(order.port)]),
        subprocess.Popen(["airflow", "scheduler", "--skip-serve-logs"]),
    )
    token = poll(lambda: request(f"{url}/auth/token"), *servers)["access_token"]

    def run(name: str) -> float:
        runs, key, begin_s = f"{url}/api/v2/dags/{name}/dagRuns", secrets.token_hex(8), time.time()
        request(runs, {"dag_run_id": key, "logical_date": None}, token)
        end = poll(lambda: request(f"{runs}/{key}", token=token)["end_date"], *servers)
        assert request(f"{runs}/{key}", token=token)["state"] == "success"
        return datetime.fromisoformat(end).timestamp() - begin_s  # without the delay of polling

    order.report(run)


if __name__ == "__main__":
    main()

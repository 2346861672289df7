"""An Airflow DAG that checks the asset of `freshness.py`. Its test puts it below a `this.yaml`."""

from datetime import datetime

from shared import DAG, Asset, mark, task

ORDERS, DAY = Asset("orders"), datetime(2026, 3, 2)

with DAG("check", schedule="@daily", start_date=DAY, end_date=DAY, catchup=True, is_paused_upon_creation=True):

    @task(inlets=[ORDERS])
    def newest(inlet_events=None):
        mark("check", inlet_events[ORDERS][-1].extra)

    newest()

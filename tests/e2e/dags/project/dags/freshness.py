"""An Airflow DAG whose second run fails, and a scheduled reader of its asset."""

from datetime import datetime

from shared import DAG, Asset, empty, task

ORDERS = Asset("orders")
DAILY = {"schedule": "@daily", "end_date": datetime(2026, 3, 2), "catchup": True}

with DAG("write", start_date=datetime(2026, 3, 1), **DAILY):

    @task(outlets=[ORDERS])
    def load(ds=None, outlet_events=None):
        assert ds == "2026-03-01"
        outlet_events[ORDERS].extra = {"day": ds}

    load()

with DAG("reader", start_date=datetime(2026, 3, 2), **DAILY):
    empty("read", inlets=[ORDERS])

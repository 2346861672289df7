"""DAGs whose events wait in Airflow's queue during a move."""

from datetime import datetime

from shared import DAG, Asset, mark, task

ORDERS, RATES, NOTICES = (Asset(name) for name in ("orders", "rates", "notices"))
START = datetime(2026, 1, 1)
WRITERS = {}

for asset in (ORDERS, RATES, NOTICES):
    with DAG(f"write_{asset.uri}", schedule=None) as WRITERS[asset.uri]:

        @task(outlets=[asset])
        def write(dag_run=None, outlet_events=None, task=None):
            outlet_events[task.outlets[0]].extra = {"batch": dag_run.conf["batch"]}

        write()


def batches(context):
    events = context.get("triggering_asset_events") or context["triggering_dataset_events"]
    return sorted(event.extra["batch"] for some in events.values() for event in some)


with DAG("report", schedule=ORDERS & RATES, start_date=START):
    task(lambda **context: mark("reports", batches(context)), task_id="write")()

with DAG("notify", schedule=[NOTICES], start_date=START):
    task(lambda **context: [mark("notices", one) for one in batches(context)], task_id="send")()

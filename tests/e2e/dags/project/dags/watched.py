"""DAGs that an asset watcher starts."""

from airflow.sdk import AssetWatcher
from shared import DAG, Asset, empty, mark, task
from spool import Spool

INBOX = Asset("inbox", watchers=[AssetWatcher(name="spool", trigger=Spool("inbox"))])
READY = Asset("ready", watchers=[AssetWatcher(name="unused", trigger=Spool("never"))])

with DAG("receive", schedule=[INBOX], max_active_runs=1):

    @task
    def read(triggering_asset_events=None):
        (event,) = triggering_asset_events[INBOX]
        mark("received", [event.extra, event.source_dag_id])

    read()

with DAG("prepare", schedule=None):
    empty("done", outlets=[READY])

with DAG("joined", schedule=Asset.ref(name="inbox") & Asset("ready")):
    empty("work")

"""DAGs that keep a position in Airflow's database. They need Airflow 3.3."""

from airflow.sdk import (
    AssetWatcher,
    PartitionedAssetTimetable,
    PartitionedAtRuntime,
    RollupMapper,
    StartOfWeekMapper,
    WeekWindow,
)
from shared import DAG, Asset, mark, task
from tail import Tail

PAGES, DAYS, READ = Asset("pages"), Asset("days"), Asset("read")
INBOX = Asset("inbox", watchers=[AssetWatcher(name="tail", trigger=Tail())])

with DAG("load_pages", schedule=None):

    @task(outlets=[PAGES])
    def load(asset_state_store=None, outlet_events=None):
        page = asset_state_store.get("position", {"page": 0})["page"] + 1
        mark("pages", page)
        outlet_events[PAGES].extra = {"page": page}
        asset_state_store.set("position", {"page": page})

    load()

with DAG("index_pages", schedule=None):

    @task(inlets=[PAGES], outlets=[READ])
    def index(inlet_events=None, asset_state_store=None):
        last = asset_state_store[READ].get("event", 0)
        for event in (one for one in inlet_events[PAGES] if one.id > last):
            mark("indexed", [event.extra["page"], event.source_dag_id])
            asset_state_store[READ].set("event", event.id)

    index()

with DAG("receive", schedule=[INBOX]):

    @task
    def store(triggering_asset_events=None):
        for event in triggering_asset_events[INBOX]:
            mark("received", event.extra["payload"])

    store()

with DAG("load_days", schedule=PartitionedAtRuntime()):

    @task(outlets=[DAYS])
    def write(dag_run=None, outlet_events=None):
        outlet_events[DAYS].add_partitions(dag_run.conf["days"])

    write()

weeks = RollupMapper(upstream_mapper=StartOfWeekMapper(input_format="%Y-%m-%d"), window=WeekWindow())
with DAG("weekly", schedule=PartitionedAssetTimetable(assets=DAYS, default_partition_mapper=weeks)):

    @task
    def add_up(dag_run=None):
        mark("weeks", [dag_run.partition_key, sorted(event.partition_key for event in dag_run.consumed_asset_events)])

    add_up()

"""DAGs with asset partitions, aliases and past events. They need Airflow 3.3."""

import pendulum
from airflow.sdk import (
    AllowedKeyMapper,
    AssetAlias,
    CronPartitionTimetable,
    FanOutMapper,
    FixedKeyMapper,
    IdentityMapper,
    PartitionedAssetTimetable,
    PartitionedAtRuntime,
    RollupMapper,
    SegmentWindow,
    StartOfWeekMapper,
    WeekWindow,
)
from shared import DAG, Asset, Variable, mark, task

NIGHTS, DAYS, REGIONS, STOCK = (Asset(name) for name in ("nights", "days", "regions", "stock"))
FILES = AssetAlias("files")
ZONE, DAY = "Europe/Berlin", "%Y-%m-%d"
SEGMENTS = ["eu", "us"]


def partition(run):
    return [run.partition_key, run.partition_date and pendulum.instance(run.partition_date).in_tz("UTC").isoformat()]


def producer(dag_id, schedule, asset, **options):
    with DAG(dag_id, schedule=schedule, **options):

        @task(outlets=[asset])
        def load(dag_run=None, outlet_events=None, partition_key=None):
            assert partition_key == dag_run.partition_key
            mark(dag_id, partition(dag_run))
            outlet_events[asset].add_partitions(dag_run.conf.get("keys", []))

        load()


def consumer(dag_id, schedule):
    with DAG(dag_id, schedule=schedule):

        @task
        def read(dag_run=None, triggering_asset_events=None):
            mark(dag_id, [*partition(dag_run), sorted(str(one.partition_key) for one in dag_run.consumed_asset_events)])
            if dag_id == "each_night":
                mark("sources", partition(triggering_asset_events[NIGHTS][0].source_dag_run))

        read()


def mapped(assets, mapper):
    return PartitionedAssetTimetable(assets=assets, default_partition_mapper=mapper)


clock_change = {
    "start_date": pendulum.datetime(2026, 3, 30, tz=ZONE),
    "end_date": pendulum.datetime(2026, 3, 31, tz=ZONE),
}
nightly = CronPartitionTimetable("0 0 * * *", timezone=ZONE, run_offset=-1, key_format=DAY)
producer("nightly", nightly, NIGHTS, catchup=True, **clock_change)
consumer("each_night", PartitionedAssetTimetable(assets=NIGHTS))
consumer("never", [NIGHTS])

producer("days", PartitionedAtRuntime(), DAYS)
consumer("weekly", mapped(DAYS, RollupMapper(upstream_mapper=StartOfWeekMapper(input_format=DAY), window=WeekWindow())))

producer("regions", PartitionedAtRuntime(), REGIONS)
producer("stock", None, STOCK)
consumer("whole_stock", [STOCK])
consumer("joined", mapped(REGIONS & STOCK, AllowedKeyMapper(SEGMENTS)))

producer("shops", PartitionedAtRuntime(), Asset("shops"))
consumer(
    "all_shops",
    mapped(Asset("shops"), RollupMapper(upstream_mapper=FixedKeyMapper("all"), window=SegmentWindow(SEGMENTS))),
)

producer("models", PartitionedAtRuntime(), Asset("models"))
same = IdentityMapper()
consumer(
    "scored",
    mapped(Asset("models"), FanOutMapper(upstream_mapper=same, window=SegmentWindow(SEGMENTS), downstream_mapper=same)),
)

with DAG("upload", schedule=None):

    @task(outlets=[FILES])
    def add(dag_run=None, outlet_events=None):
        name = dag_run.conf["name"]
        note = Variable.get("api_key") if dag_run.conf.get("leaks") else name
        outlet_events[FILES].add(Asset(f"s3://inbox/{name}"), extra={"note": note})

    add()

with DAG("on_files", schedule=[FILES], max_active_runs=1):

    @task(inlets=[FILES])
    def read(triggering_asset_events=None, inlet_events=None):
        (event,) = triggering_asset_events[FILES]
        history = [one.extra["note"] for one in inlet_events[FILES] if one.timestamp <= event.timestamp]
        mark("on_files", [event.asset.uri, [alias.name for alias in event.source_aliases], history])

    read()

AUDIT = Asset("audit")
with DAG("audited", schedule=PartitionedAtRuntime()):

    @task(outlets=[AUDIT])
    def write(dag_run=None, outlet_events=None):
        leaks = dag_run.conf.get("leaks") and mark("leaks") == 1
        outlet_events[AUDIT].extra = {"note": Variable.get("api_key") if leaks else "plain"}
        outlet_events[AUDIT].add_partitions([f"{number:03}" for number in range(dag_run.conf["count"])])

    write()

with DAG("auditor", schedule=None):

    @task(inlets=[AUDIT])
    def history(inlet_events=None):
        mark("auditor", [one.partition_key for one in inlet_events[AUDIT]])

    history()

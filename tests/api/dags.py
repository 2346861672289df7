"""DAGs whose tasks run on the mock executor, made by the translation that `prime job apply` uses."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from typing import Any

import msgspec

from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.consumers import consumers_of, histories_of
from agent.project.airflow.facts import Dag, Task, Timing, Watcher
from agent.project.airflow.jobs import Translation
from agent.project.airflow.receivers import receivers_of
from agent.project.airflow.watchers import publishers_of
from prime._dag_contract import job_name, step_name

DAILY = {"timetable": "CronDataIntervalTimetable", "crons": ["0 2 * * *"], "start": "2024-01-01T00:00:00Z"}
PAST = {**DAILY, "end": "2024-01-05T00:00:00Z"}


def dag_file(dag_id: str, major: int = 3, config: dict[str, str] | None = None, **facts: Any) -> dict[str, Any]:
    """The file of a DAG's job. facts: as the reader reports them; the default is one task."""
    return dag_files(dag_id, major, config, **facts)[0]


def dag_files(dag_id: str, major: int = 3, config: dict[str, str] | None = None, **facts: Any) -> list[dict[str, Any]]:
    """The files of a DAG's job and of its companions."""
    tasks = {name: {"step": step_name(name), **task} for name, task in facts.pop("tasks", {"load": {}}).items()}
    named = {"dag_id": dag_id, "job": job_name(dag_id), "file": "dag.py", "tasks": tasks}
    publishers = facts.pop("publishers", ())
    return _files(msgspec.convert({**named, **facts}, Dag), major, config, publishers)


def publisher_files(asset: str, digest: str) -> list[dict[str, Any]]:
    """The file of the job for an asset's watcher, whose tasks run until they are released."""
    watcher = Watcher(asset={"uri": asset, "name": asset}, position=0, classpath="queues.Trigger", digest=digest)
    (publisher,) = publishers_of(
        [Dag(dag_id="host", job="host", file="dag.py", tasks={"load": Task(step="load")}, watchers=(watcher,))]
    )
    return _files(publisher, 3, {"MOCK_DURATION_MS": "gate"}, ())


def consumer_files(namespace: str, dag_id: str, uri: str) -> list[dict[str, Any]]:
    """The files of a DAG that is scheduled on an asset without a producer, and of that asset's receiver."""
    asset = {"name": uri, "uri": uri, "group": "asset", "extra": {}}
    timing, tasks = Timing(on_assets=True, condition=uri), {"load": Task(step="load")}
    dag = Dag(dag_id=dag_id, job=dag_id, file="dag.py", tasks=tasks, schedule=timing, awaited=(asset,))
    (receiver,) = receivers_of(namespace, [dag], ())
    consumers = consumers_of([dag, receiver])
    return [*_files(dag, 3, None, [receiver.job]), *_files(receiver, 3, None, (), consumers=consumers)]


def linked_files(dags: Sequence[Dag], config: dict[str, str]) -> list[dict[str, Any]]:
    """The files of DAGs that update each other's assets."""
    return [file for dag in dags for file in _files(dag, 3, config, (), consumers=consumers_of(dags))]


def _files(
    dag: Dag, major: int, config: dict[str, str] | None, publishers: Sequence[str], **links: Any
) -> list[dict[str, Any]]:
    source = AirflowConfig(dags="dags", requirements="")
    made = Translation(
        dag=dag,
        source=source,
        major=major,
        executor="mock",
        config=config or {},
        publishers=publishers,
        histories=histories_of([dag]),
        **{"consumers": consumers_of([dag]) if dag.schedule.partitioned == "assets" else {}, **links},
    )
    specs = (made.spec("team"), *made.companions("team"))
    jobs = [{key: value for key, value in spec.items() if key != "files"} for spec in specs]
    assets = {name: base64.b64encode(data).decode() for name, data in made.assets().items()}
    return [{"path": f"{job['name']}/job.yaml", "yaml": json.dumps(job), "assets": assets} for job in jobs]

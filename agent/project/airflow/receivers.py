"""The receivers: the jobs that turn events from Airflow's REST API into updates (docs/design/dags.md#receivers)."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from agent.project.airflow.facts import Dag, Task, Timing
from agent.project.airflow.watchers import TASK
from prime._dag_contract import receiver_job


class Receiver(Dag, frozen=True, kw_only=True):
    """A made-up DAG whose only task has one external asset as its outlet.

    Attributes:
        asset: as in `Task.assets`.
        host: the first DAG that uses the asset. The receiver is applied with it.
    """

    asset: dict[str, Any]
    host: Dag


def receivers_of(namespace: str, dags: Sequence[Dag], listed: Collection[str]) -> list[Receiver]:
    """Return a receiver for each asset in a schedule that no task or watcher updates, and for each listed one.

    dags: including the publishers. listed: names and URIs from `airflow.external_assets`.
    """
    produced = {uri for dag in dags for task in dag.tasks.values() for uri in task.outlets}
    unproduced = {uri for dag in dags for uri in dag.schedule.assets} - produced
    found: dict[str, Receiver] = {}
    for dag in dags:
        for asset in _assets_of(dag):
            if asset["uri"] in unproduced or _is_listed(asset, listed):
                found.setdefault(asset["uri"], _receiver(namespace, asset, dag))
    return [*found.values()]


def serving(dag: Dag, receivers: Sequence[Receiver]) -> list[str]:
    """Return the jobs of the receivers that a DAG hosts, or on whose assets it is scheduled."""
    awaited = dag.schedule.assets
    return sorted(one.job for one in receivers if one.host.dag_id == dag.dag_id or one.asset["uri"] in awaited)


def declared(receivers: Sequence[Receiver], listed: Collection[str]) -> dict[str, Receiver]:
    """Return the receivers whose assets are listed, by URI."""
    return {one.asset["uri"]: one for one in receivers if _is_listed(one.asset, listed)}


def unknown(receivers: Sequence[Receiver], listed: Collection[str]) -> list[str]:
    """Return the listed names and URIs that have no receiver."""
    known = {one.asset[field] for one in receivers for field in ("name", "uri")}
    return [name for name in listed if name not in known]


def _assets_of(dag: Dag) -> Iterator[dict[str, Any]]:
    yield from dag.awaited
    for task in dag.tasks.values():
        yield from task.assets


def _is_listed(asset: Mapping[str, Any], listed: Collection[str]) -> bool:
    return asset["name"] in listed or asset["uri"] in listed


def _receiver(namespace: str, asset: dict[str, Any], host: Dag) -> Receiver:
    name = receiver_job(namespace, asset["uri"])
    return Receiver(
        dag_id=name,
        job=name,
        file=host.file,
        line=host.line,
        owner=host.owner,
        schedule=Timing(partitioned="runtime"),  # as in Airflow, only partitioned DAGs get an event with a key
        tasks={TASK: Task(step=TASK, outlets=(asset["uri"],), assets=(asset,))},
        asset=asset,
        host=host,
    )

"""The DAGs that cannot be applied without a rejected DAG, because their assets link them to it."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from agent.project.airflow.consumers import Consumer, inlets_of, updated_by
from agent.project.airflow.facts import Dag
from agent.project.airflow.receivers import Receiver
from agent.project.airflow.watchers import Publisher
from prime._dag_contract import ALIAS


class AssetUse(NamedTuple):
    """The URIs and aliases of a DAG. needed: its schedule's, and those whose past events it can read."""

    needed: frozenset[str]
    outlets: frozenset[str]


def use_of(dag: Dag, *, has_histories: bool) -> AssetUse:
    """Return the assets of a DAG. has_histories: prime keeps past events for its version of Airflow."""
    tasks = dag.tasks.values()
    inlets = (name for task in tasks for name in inlets_of(task)) if has_histories else ()
    outlets = (name for task in tasks for name in (*task.outlets, *(ALIAS + alias for alias in task.aliases)))
    return AssetUse(frozenset((*dag.schedule.assets, *inlets)), frozenset(outlets))


def linked_refusals(
    rejected: Mapping[str, AssetUse],
    dags: Sequence[Dag],
    generated: Sequence[Publisher | Receiver],
    consumers: Mapping[str, Consumer],
) -> dict[str, str]:
    """Return why some accepted DAGs must be left out too, by their IDs. A producer knows only the DAGs beside it."""
    found: dict[str, str] = {}
    for name, use in rejected.items():
        cure = f"fix {name}, or list its file in .airflowignore and delete its job"
        for dag_id, assets in _updaters(use.needed, dags, generated):
            found.setdefault(dag_id, f"the rejected DAG {name} would miss this DAG's updates of {assets[0]}; {cure}")
        for dag_id, consumer in consumers.items():
            if consumer.needs_sets and (assets := _updated(use.outlets, consumer.assets)):
                why = f"this DAG's `&` condition would overlook the updates of {assets[0]} by the rejected DAG {name}"
                found.setdefault(dag_id, f"{why}; {cure}")
    return found


def _updaters(
    needed: Collection[str], dags: Sequence[Dag], generated: Sequence[Publisher | Receiver]
) -> Iterator[tuple[str, list[str]]]:
    """Yield each DAG that updates some assets, itself or through a job that is applied with it, with those assets."""
    for host, dag in (*((one, one) for one in dags), *((one.host, one) for one in generated)):
        for task in dag.tasks.values():
            if assets := updated_by(task, needed):
                yield host.dag_id, assets


def _updated(outlets: Collection[str], names: Sequence[str]) -> list[str]:
    """Return those of some URIs and aliases that outlets can update. Through an alias, that is any URI."""
    has_alias = any(outlet.startswith(ALIAS) for outlet in outlets)
    return [name for name in names if name in outlets or (has_alias and not name.startswith(ALIAS))]

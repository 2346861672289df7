"""The publishers: the jobs that turn the events of asset watchers into updates (docs/design/dags.md#asset-watchers)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from agent.project.airflow.facts import Dag, Task, Watcher
from prime._dag_contract import publisher_job

TASK: Final = "publish"


class Publisher(Dag, frozen=True, kw_only=True):
    """A made-up DAG whose only task has a trigger's assets as outlets. The agent generates its watcher.

    Attributes:
        host: the DAG whose file defines the trigger, which the watcher imports.
    """

    watcher: Watcher
    host: Dag


def publishers_of(dags: Sequence[Dag]) -> list[Publisher]:
    """Return one publisher for each distinct trigger in the schedules of a namespace's DAGs."""
    uses: dict[str, list[tuple[Dag, Watcher]]] = {}
    for dag in dags:
        for watcher in dag.watchers:
            uses.setdefault(watcher.digest, []).append((dag, watcher))
    return [_publisher(some) for some in uses.values()]


def serving(dag: Dag, publishers: Sequence[Publisher]) -> list[str]:
    """Return the jobs of the publishers that update an asset in a DAG's schedule."""
    awaited = set(dag.schedule.assets)
    return sorted(one.job for one in publishers if awaited.intersection(one.tasks[TASK].outlets))


def refusals(dag: Dag, elsewhere: Mapping[str, str]) -> Iterator[str]:
    """Yield the reasons why a DAG's watchers cannot run. elsewhere: other namespaces, by their triggers' digests."""
    for watcher in dag.watchers:
        subject = f"the watcher of {watcher.asset['name']}"
        if watcher.error:
            yield f"{subject} has an invalid trigger: {watcher.error}"
        elif watcher.needs_shared_stream:
            yield f"{subject} works only as a shared stream, which is not supported; use prime's `trigger.watch`"
        elif namespace := elsewhere.get(watcher.digest):
            cure = "move the DAGs into one namespace"
            yield f"{subject} has the same trigger as one in {namespace}, so each would get only some events; {cure}"


def warnings(dag: Dag, publishers: Sequence[Publisher]) -> Iterator[str]:
    """Yield a warning for each asset whose watchers a DAG defines only on an inlet or outlet."""
    served = {uri for one in publishers for uri in one.tasks[TASK].outlets}
    for uri in sorted({uri for task in dag.tasks.values() for uri in task.watched} - served):
        yield f"the watchers of {uri} do not run, because no DAG's schedule has the asset with its watchers"


def _publisher(uses: Sequence[tuple[Dag, Watcher]]) -> Publisher:
    host, watcher = uses[0]
    assets = {one.asset["uri"]: one.asset for _dag, one in uses}
    uris = tuple(sorted(assets))
    name = publisher_job(assets[uris[0]]["name"], watcher.digest)
    return Publisher(
        dag_id=name,
        job=name,
        file=host.file,
        line=host.line,
        owner=host.owner,
        tasks={TASK: Task(step=TASK, outlets=uris, assets=tuple(assets[uri] for uri in uris))},
        watcher=watcher,
        host=host,
    )

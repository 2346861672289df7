"""`prime run import --capture`: the asset state and events in a capture of Airflow."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from agent.cli import api
from agent.cli.common import count
from agent.client.errors import Refused, suppress_refused
from agent.jobspec import state
from agent.project.airflow.capture.content import Assets, Capture, CapturedDag
from agent.project.airflow.capture.events import CapturedConsumer, CapturedEvent, CapturedHistory
from agent.project.airflow.capture.values import guarded_values
from agent.util.text import listed
from prime._dag_assets import holds, names_in, names_of
from prime._dag_contract import ALIAS, job_name

_SUBJECTS: Final = {
    "state": "the state of the asset {}",
    "history": "the past events of {}",
    "set": "the incomplete set with {}",
    "partition": "the pending partition {}",
}


class AssetImport:
    """The import of some DAGs' assets.

    Attributes:
        outcomes: the agent's result for each part, with its `dag`.
        left_behind: a sentence for each thing that was not imported.
        failed: the DAGs for which the agent refused something that it should have been able to import.
    """

    def __init__(self, client: api.Client, project: str, capture: Capture) -> None:
        self._client = client
        self._project = project
        self._capture = capture
        self._assets = capture.assets or Assets()
        self._guarded = guarded_values(capture)
        self._used_states: set[str] = set()
        self._declared: set[str] = set()  # the URIs and aliases in the applied DAGs
        self._seen_dags: set[str] = set()
        self.outcomes: list[dict[str, Any]] = []
        self.left_behind: list[str] = []
        self.failed: set[str] = set()

    def run(self, dags: Mapping[str, CapturedDag]) -> None:
        """Import the assets of some applied DAGs."""
        if self._capture.assets is None:
            return
        refused: dict[str, list[str]] = {}  # the DAGs for each reason
        for dag_id, dag in dags.items():
            try:
                with suppress_refused("not_a_dag"):  # it was rewritten for prime, so `unused` names its assets
                    self._of_dag(dag_id, dag)
            except Refused as refusal:
                refused.setdefault(refusal.detail, []).append(dag_id)
        for reason, dag_ids in refused.items():
            self._leave(f"the assets of {listed(dag_ids, 20)} were not all imported: {reason}")
        self.failed = {dag_id for dag_ids in refused.values() for dag_id in dag_ids}

    def unused(self) -> Iterator[str]:
        """Yield a sentence for what no applied DAG could take, after all of them were imported."""
        yield from self._unmatched(self._assets.states, self._assets.histories, "no applied DAG")
        for dag_id in sorted(self._assets.consumers.keys() - self._seen_dags):
            yield f"the events that wait for {dag_id} were not imported; apply that DAG, and repeat this import"

    def unused_by(self, dag_id: str) -> Iterator[str]:
        """Yield a sentence for the assets that the only imported DAG updated in Airflow, but lacks in prime."""
        own = {
            name: event
            for name, history in self._assets.histories.items()
            for event in history.events
            if event.source[0] == dag_id
        }
        states = {event.name or event.uri for event in own.values() if not event.aliases} & self._assets.states.keys()
        yield from self._unmatched(states, own, f"no task of {dag_id}")

    def _unmatched(self, states: Iterable[str], histories: Iterable[str], nobody: str) -> Iterator[str]:
        """Yield a sentence for those of some captured states and histories that the imported DAGs do not declare."""
        cure = "apply the DAGs as they were in Airflow, and repeat this import"
        if names := sorted({*states} - self._used_states):
            yield f"the asset state of {listed(names, 20)} was not imported, because {nobody} uses that name; {cure}"
        if names := sorted(name for name in histories if not self._is_declared(name)):
            why = f"{nobody} declares that URI or alias"
            yield f"the past events of {listed(names, 20)} were not imported, because {why}; {cure}"

    def _is_declared(self, name: str) -> bool:
        """Return whether an imported DAG declares a URI or alias, or an alias that has resolved to that URI."""
        aliases = (ALIAS + alias for event in self._assets.histories[name].events for alias in event.aliases)
        return name in self._declared or (not name.startswith(ALIAS) and not self._declared.isdisjoint(aliases))

    def _of_dag(self, dag_id: str, dag: CapturedDag) -> None:
        uses = self._client.get(("projects", self._project, "jobs", job_name(dag_id), "imported-assets"))
        self._seen_dags.add(dag_id)
        self._used_states.update(uses["states"])
        self._declared.update(uses["histories"], uses["awaited"], uses["outlets"])
        states = {name: kept for name in uses["states"] if (kept := self._state(name)) is not None}
        consumer = self._consumer(dag_id, uses, is_paused=dag.paused)
        if states:
            self._send(dag_id, states=states)
        if consumer is not None:
            self._send(dag_id, consumer=consumer, paused=dag.paused)
        for name in (one for one in uses["histories"] if one in self._assets.histories):
            self._send(dag_id, histories={name: self._history(name)})

    def _send(self, dag_id: str, **parts: object) -> None:
        body = msgspec.to_builtins({"captured_at": self._capture.captured_at, **parts})
        answer = self._client.post(("projects", self._project, "jobs", job_name(dag_id), "imported-assets"), body)
        for outcome in answer["outcomes"]:
            self.outcomes.append({"dag": dag_id, **outcome})
            if outcome["result"] == "kept":
                self._leave(_why_kept(dag_id, outcome["kind"], outcome["name"]))

    def _leave(self, text: str) -> None:
        if text not in self.left_behind:
            self.left_behind.append(text)

    def _secret_in(self, value: object) -> str:
        """Return the description of a secret in a value; "" = it has none."""
        text = json.dumps(value)
        return next((what for secret, what in self._guarded.items() if json.dumps(secret)[1:-1] in text), "")

    def _state(self, name: str) -> dict[str, Any] | None:
        """Return the keys of an asset's state that prime may store; None if it cannot store the state."""
        kept = {}
        for key, value in self._assets.states.get(name, {}).items():
            if secret := self._secret_in([key, value]):
                which = "a key" if self._secret_in(key) else f"the key {key}"
                self._leave(f"{which} in the state of the asset {name} was not imported, because it contains {secret}")
            elif value is not None:
                kept[key] = value
        try:
            return state.changed(kept, kept)
        except ValueError as error:
            self._leave(f"the state of the asset {name} was not imported: {error}")
            return None

    def _why_lost(self, event: CapturedEvent) -> str:
        secret = self._secret_in([json.loads(event.extra), event.asset_extra, event.key])
        return f"it contains {secret}" if secret else ""

    def _history(self, name: str) -> CapturedHistory:
        """Return a history with a placeholder for each event that contains a secret."""
        history = self._assets.histories[name]
        if history.dropped and not history.events:
            self._leave(f"the past events of {name} were not imported, because they did not fit into the capture")
        events = []
        for event in history.events:
            if why := self._why_lost(event):
                self._leave(f"a past event of {name} was not imported, so tasks that read it will fail: {why}")
            events.append(CapturedEvent(id=event.id, uri=event.uri, at=event.at, lost=why) if why else event)
        return replace(history, events=tuple(events))

    def _consumer(self, dag_id: str, uses: api.DagAssetsView, *, is_paused: bool) -> CapturedConsumer | None:
        """Return the events that wait for a DAG; None if it cannot take any."""
        schedule = uses["schedule"]
        captured = self._assets.consumers.get(dag_id)
        if captured is None:  # this clears what an earlier capture had
            return None if schedule == "other" else CapturedConsumer(condition=["all"])
        if schedule != ("partitions" if captured.partitions else "assets"):
            self._leave(f"the events that wait for {dag_id} were not imported, because its schedule differs in prime")
            return None
        queued = self._passable(dag_id, captured.queued, captured.condition, uses["awaited"])
        if not is_paused and queued and holds(captured.condition, {*_names(queued)}):
            self._leave(f"no runs were created for the events that wait for {dag_id}, because Airflow may run them")
        partitions = {
            key: replace(one, events=self._passable(dag_id, one.events, captured.condition, uses["awaited"]))
            for key, one in captured.partitions.items()
        }
        return replace(captured, queued=queued, partitions={key: one for key, one in partitions.items() if one.events})

    def _passable(
        self, dag_id: str, events: Iterable[CapturedEvent], condition: Any, in_prime: Sequence[str]
    ) -> tuple[CapturedEvent, ...]:
        """Return the events that prime can pass to a DAG. in_prime: the names in its applied schedule, if known."""
        awaited = set(names_in(condition))
        kept = []
        for event in events:
            names = names_of(event.stored())
            if names.isdisjoint(awaited):
                if not self._capture.airflow.startswith("2."):
                    continue  # Airflow 3 would not have passed it on either
                why = "it did not come through an alias"
            elif in_prime and names.isdisjoint(in_prime):
                why = f"its schedule in prime has only {listed(in_prime, 10)}"
            else:
                why = self._why_lost(event)
            if why:
                self._leave(f"a waiting event of {event.uri} was not imported for {dag_id}, because {why}")
            else:
                kept.append(event)
        return tuple(kept)


def _why_kept(dag_id: str, kind: str, name: str) -> str:
    """Return the warning about something that an import could not replace."""
    if kind == "run":
        cure = f"to process them, use `prime run retry {name}`"
        return f"events still wait for {dag_id} in Airflow, but their run on prime was cancelled; {cure}"
    subject = _SUBJECTS[kind].format(name)
    return f"{subject} was not imported for {dag_id}, because it has been written or deleted on prime"


def _names(events: Iterable[CapturedEvent]) -> Iterator[str]:
    for event in events:
        yield from names_of(event.stored())


def outcome_lines(outcomes: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield a line for each DAG and kind of thing that an import has changed."""
    if outcomes and all(one["result"] == "unchanged" for one in outcomes):
        yield "the asset state and events were already imported"
    changed: dict[tuple[str, str, str], list[str]] = {}
    for one in (one for one in outcomes if one["result"] in ("imported", "removed")):
        changed.setdefault((one["dag"], one["kind"], one["result"]), []).append(one["name"])
    for (dag_id, kind, result), names in changed.items():
        if (kind, result) == ("run", "removed"):
            yield f"{dag_id}: cancelled {count(len(names), 'waiting run')} for events that Airflow no longer has queued"
        elif kind == "run":
            yield f"{dag_id}: created {count(len(names), 'run')} for events that Airflow had queued"
        elif kind == "partition":
            yield f"{dag_id}: {result} {count(len(names), 'pending partition')}: {listed(names, 10)}"
        elif result == "imported":
            yield f"{dag_id}: imported {_SUBJECTS[kind].format(listed(names, 10))}"
        else:
            subject = "the incomplete set" if kind == "set" else _SUBJECTS[kind].format(listed(names, 10))
            yield f"{dag_id}: removed {subject}, which Airflow no longer has"

"""What a dbt attempt has made of each node, by the outputs of `plugins/programs/dbt` (docs/design/reads.md)."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from agent.jobspec.tables.dbt_models import Graph, Model, Node
from agent.runtable.rows.model import Run
from agent.service.context import Context
from agent.service.tables.listings import Listings, Places
from agent.store.errors import BlobError
from agent.util.dbt_report import Place, Results
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from prime._dbt_contract import ABSENT, ERROR, FAILED, KEPT, PASSED, SKIPPED, WARNED

log = logging.getLogger(__name__)

NODES_MAX: Final = 2_000_000  # P12: in the results that are in memory
UNKNOWN: Final = "?"  # a letter for outputs without `results`
_OF_STATUS: Final = {"warn": WARNED, "fail": FAILED, "skipped": SKIPPED}
_OF_STATUS.update(dict.fromkeys(("success", "pass", "no-op", "reused"), PASSED))


class Outputs(msgspec.Struct, frozen=True):
    """The outputs of an attempt. `failed` and `details` can be cut. Runs of 0.23.0 and some pods lack `results`."""

    nodes: int = 0
    errors: int = 0
    skipped: int = 0
    failed: list[str] = []
    again: str = ""
    details: list[tuple[str, str, float | None, str]] = []
    results: Results | None = None
    compiled: Place | None = None
    advice: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class Outcome:
    """The results of an attempt, by node. report: where its compiled SQL is. advice: errors that ask for a refresh."""

    results: Results
    places: Places
    report: Place | None
    advice: Mapping[str, str]

    def state(self, node: Node | Model) -> str:
        """Return the letter of a node. A model is absent if it had another table then."""
        place = self.places.of.get(node.id)
        has_moved = isinstance(node, Model) and (node.id, node.table) not in self.places.tables
        return ABSENT if place is None or has_moved else self.results.states[place]

    def has_met(self, node: Node | Model) -> bool:
        """Return whether the attempt has run or skipped a node."""
        return self.state(node) not in (ABSENT, KEPT)

    def numbers(self, model: Model) -> tuple[float | None, int | None]:
        """Return the seconds and the rows of a model that it has met."""
        own = slice(place := self.places.of[model.id], place + 1)
        return next(iter(self.results.seconds[own]), None), next(iter(self.results.rows[own]), None)


_Read = tuple[Results, Place | None, Mapping[str, str]]  # an outcome without its places


class Outcomes:
    """The reader of outputs."""

    def __init__(self, context: Context, listings: Listings) -> None:
        self._context = context
        self._listings = listings
        self._known = Recent[tuple[str, str], _Read](NODES_MAX)  # by bundle and outputs

    async def of(self, run: Run, outputs: str | None) -> Outcome | None:
        """Return what a blob of outputs of a run says. None if it is missing, or dbt has not written it."""
        if outputs is None:
            return None
        try:
            places = await self._listings.places(run)
            if (found := self._known.get((run.bundle, outputs))) is None:
                found = self._known.put((run.bundle, outputs), await self._read(run, outputs), 100 + len(places.of))
        except (BlobError, ValueError) as error:  # retention is deleting the run
            log.debug("the outputs of a run are not available", extra={"run": run.id, "error": str(error)})
            return None
        results, report, advice = found
        return Outcome(results, places, report, advice) if len(results.states) == len(places.of) else None

    async def _read(self, run: Run, digest: str) -> _Read:
        outputs = msgspec.json.decode(await self._context.load(digest), type=Outputs)
        if outputs.results is not None:
            return outputs.results, outputs.compiled, outputs.advice
        letters = [one async for one in in_slices(inferred((await self._listings.of_run(run)).graph, outputs))]
        return Results("".join(letters), other_failure=True), outputs.compiled, outputs.advice


def inferred(graph: Graph, outputs: Outputs) -> Iterator[str]:
    """Yield the letter of each node, as far as the outputs beside `results` show it."""
    named = dict.fromkeys(outputs.failed, ERROR) | {one[0]: _OF_STATUS.get(one[1], ERROR) for one in outputs.details}
    letters = [letter for node, letter in named.items() if not node.startswith("operation.")]
    has_all_errors = letters.count(ERROR) + letters.count(FAILED) >= outputs.errors
    has_all_undone = bool(outputs.again) or (has_all_errors and letters.count(SKIPPED) >= outputs.skipped)
    again = {*outputs.again.split()}
    digests = {one.id: one.digest for one in graph.models}
    for node in graph.order:
        if node in named or len(letters) >= outputs.nodes:
            yield named.get(node, ABSENT)
        elif node not in digests:
            yield UNKNOWN if outputs.errors or outputs.skipped else PASSED
        elif digests[node] in again:
            yield SKIPPED if has_all_errors else UNKNOWN
        else:
            yield PASSED if has_all_undone else UNKNOWN

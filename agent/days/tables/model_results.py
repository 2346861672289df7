"""What a dbt attempt has made of each node, by the outputs of `plugins/programs/dbt` (docs/design/reads.md).

A *node* is a model or a test. Its result is one *letter*, such as PASSED, ERROR, SKIPPED, or ABSENT if it was not
selected. The output `results` has these letters in the order of the job's listing.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec

from agent.days.tables.listings import Listings, Places
from agent.jobspec.tables.dbt_models import Graph, Model, Node
from agent.runtable.rows.model import Run
from agent.service.context import Context
from agent.store.errors import BlobError
from agent.util.dbt_report import Place, Results
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from prime._dbt_contract import ABSENT, ERROR, FAILED, KEPT, PASSED, SKIPPED, WARNED

log = logging.getLogger("agent.service.tables.model_results")

NODES_MAX: Final = 2_000_000  # P12: in the results that are in memory
UNKNOWN: Final = "?"  # a letter for outputs without `results`
_LETTER_OF_STATUS: Final = {  # dbt's own words. Any other is an error
    "success": PASSED,
    "pass": PASSED,
    "no-op": PASSED,
    "reused": PASSED,
    "warn": WARNED,
    "fail": FAILED,
    "skipped": SKIPPED,
}


class Outputs(msgspec.Struct, frozen=True):
    """The outputs of a dbt attempt.

    Attributes:
        nodes, errors, skipped: how many nodes it has selected, and how many of these have failed or were skipped.
        failed: the ids of the failed nodes. A limit on the size can cut this list, and `details`.
        again: the digests of all nodes that a retry must run, between spaces. It is whole or empty.
        details: the id, dbt's status, the seconds and the message of each node.
        results: None in runs of 0.23.0, and in some pods.
        compiled: where the compiled SQL is stored.
        advice: by the id of a model, an error that advises a full refresh.
    """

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
    """The results of an attempt, by node.

    Attributes:
        results: letters and numbers, by the position of each node.
        places: these positions, by the listing that the run had.
        report: where its compiled SQL is stored.
        advice: by the id of a model, an error that advises a full refresh.
    """

    results: Results
    places: Places
    report: Place | None
    advice: Mapping[str, str]

    def state(self, node: Node | Model) -> str:
        """Return the letter of a node. It is ABSENT if the run did not list it, or built it into another table."""
        position = self.places.of.get(node.id)
        if position is None:
            return ABSENT
        had_other_table = isinstance(node, Model) and (node.id, node.table) not in self.places.tables
        return ABSENT if had_other_table else self.results.states[position]

    def has_met(self, node: Node | Model) -> bool:
        """Return whether the attempt has run or skipped a node. It has not if it KEPT the work of an earlier one."""
        return self.state(node) not in (ABSENT, KEPT)

    def seconds(self, model: Model) -> float | None:
        """Return how long a model that the attempt has met took, or None if that is not known."""
        return _at(self.results.seconds, self.places.of[model.id])

    def rows(self, model: Model) -> int | None:
        """Return how many rows a model that the attempt has met has written, or None if that is not known."""
        return _at(self.results.rows, self.places.of[model.id])

    def counted_rows(self, model: Model) -> int | None:
        """Return the size of the table of a model that the attempt has met, or None if it has not counted that."""
        return self.results.total_rows.get(self.places.of[model.id])

    def failures(self, test: Node) -> int | None:
        """Return how many wrong rows a test that the attempt has met has found, or None if it has reported none."""
        return self.results.failures.get(self.places.of[test.id])


def _at[T](values: Sequence[T], position: int) -> T | None:
    """Return the value at a position, or None if the list is shorter."""
    return values[position] if position < len(values) else None


class _Decoded(NamedTuple):
    """An `Outcome` without its places, which the cache of listings keeps."""

    results: Results
    report: Place | None
    advice: Mapping[str, str]


class Outcomes:
    """The reader of outputs."""

    def __init__(self, context: Context, listings: Listings) -> None:
        self._context = context
        self._listings = listings
        self._known = Recent[tuple[str, str], _Decoded](NODES_MAX)  # by bundle and outputs

    async def of(self, run: Run, outputs: str | None) -> Outcome | None:
        """Return dbt's results in the outputs with a hash. None if they are gone, or do not fit the run's listing."""
        if outputs is None:
            return None
        try:
            places = await self._listings.places(run)
            decoded = self._known.get((run.bundle, outputs))
            if decoded is None:
                decoded = await self._decode(run, outputs)
                self._known.put((run.bundle, outputs), decoded, weight=100 + len(places.of))
        except (BlobError, ValueError) as error:  # retention is deleting the run
            log.debug("the outputs of a run are not available", extra={"run": run.id, "error": str(error)})
            return None
        has_letter_for_each_node = len(decoded.results.states) == len(places.of)
        if not has_letter_for_each_node:
            return None
        return Outcome(decoded.results, places, decoded.report, decoded.advice)

    async def _decode(self, run: Run, digest: str) -> _Decoded:
        """Read the outputs with a hash. If they lack `results`, infer the letters. Raises BlobError, ValueError."""
        data = await self._context.load(digest)
        outputs = msgspec.json.decode(data, type=Outputs)
        results = outputs.results
        if results is None:
            listing = await self._listings.of_run(run)
            letters = [letter async for letter in in_slices(inferred(listing.graph, outputs))]
            # A hook of dbt may have failed too, so such a run spares no table.
            results = Results("".join(letters), other_failure=True)
        return _Decoded(results, outputs.compiled, outputs.advice)


def inferred(graph: Graph, outputs: Outputs) -> Iterator[str]:
    """Yield the letter of each node of a graph, from outputs that lack `results`.

    Their lists of nodes can be cut. A node that they do not name has passed if all errors and skips are accounted for.
    If the counts leave a doubt, its letter is UNKNOWN.
    """
    named = _named_letters(outputs)
    of_nodes = [letter for node_id, letter in named.items() if not _is_hook(node_id)]
    names_all_nodes = len(of_nodes) >= outputs.nodes
    names_all_errors = of_nodes.count(ERROR) + of_nodes.count(FAILED) >= outputs.errors
    names_all_skips = of_nodes.count(SKIPPED) >= outputs.skipped
    to_run_again = set(outputs.again.split())
    knows_all_undone = bool(to_run_again) or (names_all_errors and names_all_skips)
    all_have_passed = not outputs.errors and not outputs.skipped
    digest_of_model = {model.id: model.digest for model in graph.models}

    for node_id in graph.order:
        if node_id in named:
            yield named[node_id]
        elif names_all_nodes:
            yield ABSENT
        elif node_id not in digest_of_model:  # a test, whose digest the listing lacks
            yield PASSED if all_have_passed else UNKNOWN
        elif digest_of_model[node_id] in to_run_again:  # it has failed or was skipped
            yield SKIPPED if names_all_errors else UNKNOWN
        else:
            yield PASSED if knows_all_undone else UNKNOWN


def _named_letters(outputs: Outputs) -> dict[str, str]:
    """Return the letters of the nodes and hooks that the lists `failed` and `details` name, by their ids."""
    letters = dict.fromkeys(outputs.failed, ERROR)
    for node_id, status, _seconds, _message in outputs.details:
        letters[node_id] = _LETTER_OF_STATUS.get(status, ERROR)
    return letters


def _is_hook(node_id: str) -> bool:
    """Return whether an id is that of a hook of dbt, such as `on-run-end`. The counts of nodes leave these out."""
    return node_id.startswith("operation.")

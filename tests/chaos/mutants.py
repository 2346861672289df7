"""Bugs on purpose, in the product's own rules: the simulation has to find each within some seeds.

Much of P3 is held twice, by the agent and by its watchdog; where one of them alone would hide a bug, the mutant takes
the rule from both.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from itertools import islice
from typing import Any, Final
from unittest.mock import patch

from msgspec import structs

from agent.cluster import blob_confirmations
from agent.cluster.blob_confirmations import Confirmations
from agent.cluster.blob_replication import BlobReplication
from agent.leader import http_sensors, replay_scheduler
from agent.leader.notify import notifier
from agent.leader.notify.notifier import message
from agent.leader.notify.post import DeliveryResult, WebhookClient
from agent.leader.replay_scheduler import ticks_after
from agent.leases.manager import Leases
from agent.runtable import apply
from agent.runtable import commands as c
from agent.runtable.assignment import planner, pools
from agent.runtable.handlers import submission
from agent.runtable.rows.agent_rows import LeaseTerms
from agent.runtable.rows.gate_rows import TriggerRule
from agent.runtable.rows.model import Attempt
from agent.runtable.rows.notification_rows import Event
from agent.runtable.runs import concurrency, gates, later_starts, replays
from agent.runtable.runs.trigger_rules import decide
from agent.runtable.table import Table
from agent.service.submit import runs
from agent.store.blobs import BlobStore
from agent.store.packs.blob_pack import BlobPack
from agent.worker.attempt import LocalAttempt
from agent.worker.recovery.attempt_finder import AttemptFinder
from agent.worker.recovery.orphans import OrphanCleaner
from agent.worker.worker import Worker
from executors.base import Outcome, Started
from executors.local.process_records import End
from tests.chaos import blobs
from tests.chaos.plan import Chaos, led_anew, make, patching, tense, with_customers
from tests.chaos.run import run

SEEDS_MAX: Final = 12  # in which each has to be found

Patch = tuple[Any, str, Any]


async def _untold(*_arguments: object, **_words: object) -> str:
    return ""


def _without_waiting_for_the_intent() -> Any:
    journaled = Worker._journaled

    async def mutant(worker: Worker, call: Callable[[], Any]) -> Any:
        if getattr(getattr(call, "func", None), "__name__", "") == "intend":
            worker.late = asyncio.ensure_future(journaled(worker, call))  # type: ignore[attr-defined]
            return None
        return await journaled(worker, call)

    return mutant


def _forgets_requests() -> Any:
    def mutant(table: Table, command: Any) -> Any:
        table.rows.requests.clear()
        return submission.submit(table, command)

    return {**apply.HANDLERS, c.SubmitRun: mutant, c.SubmitPipeline: mutant}


def _all_but_the_first(*arguments: Any) -> Iterator[int]:
    return islice(ticks_after(*arguments), 1, None)


def _without_its_runs() -> Any:
    carry_out = replays.carry_out

    def mutant(table: Table, command: Any, execute: Any) -> Any:
        return carry_out(table, command, (lambda _part: "ok") if isinstance(command, c.CancelReplay) else execute)

    return mutant


async def _met(*_arguments: object) -> tuple[bool, str]:
    return True, "200 OK"


async def _not_sent(*_arguments: object) -> DeliveryResult:
    return DeliveryResult()


def _given_up_at_once() -> Any:
    send = WebhookClient.send

    async def mutant(client: WebhookClient, message: Any) -> DeliveryResult:
        result = await send(client, message)
        return replace(result, final=bool(result.error))

    return mutant


def _with_the_tries(event: Event, *arguments: Any, **words: Any) -> Any:
    return message(structs.replace(event, id=f"{event.id}{event.tries}"), *arguments, **words)


def _a_slot_for_each_that_waits() -> Any:
    free_slots = planner._free_slots

    def mutant(table: Table, unheard: Any) -> dict[str, int]:
        waiting = sum(not run.begun for run in table.rows.runs.values())
        free = free_slots(table, unheard)
        return free if sum(free.values()) > waiting else {}

    return mutant


async def _begins(finder: AttemptFinder, attempt: LocalAttempt) -> Started:
    run = finder.replica.table.rows.runs[attempt.run_id]
    spec, _compiled = await finder.preparer.prepare_attempt(attempt, run, {}, {})
    return await finder.executors[attempt.executor].start(spec)


async def _never(*_arguments: object) -> bool:
    return False


def _unaware_of_shutdowns(*, code: int) -> Any:
    outcome = End.outcome

    def mutant(end: End) -> Outcome:
        return outcome(structs.replace(end, stopped=False, interrupted=False) if end.exit_code == code else end)

    return mutant


def _slots_of_all(table: Table) -> int:
    return sum(agent.slots for agent in table.rows.agents.values())


def _renews_unread(store: BlobStore, digests: Sequence[str]) -> list[str]:
    store._pack.renew(digests)
    return [digest for digest in digests if not store.has(digest)]


def _unconfirmed_by_all() -> Any:
    unconfirmed = Confirmations.unconfirmed

    def mutant(confirmations: Confirmations, _node: int, digests: list[str], now_s: float) -> list[str]:
        for node in confirmations._times:
            digests = unconfirmed(confirmations, node, digests, now_s)
        return digests

    return mutant


async def _always(*_arguments: object) -> bool:
    return True


MUTANTS: Final[dict[str, Callable[[], list[Patch]]]] = {
    "half of the margin": lambda: [
        (LeaseTerms, "loss_ms", property(lambda terms: terms.ttl_ms + terms.margin_ms // 2))
    ],
    "a loss is declared without waiting": lambda: [(Leases, "_loss_s", lambda _leases: 0.5)],
    "the intent is not waited for": lambda: [(Worker, "_journaled", _without_waiting_for_the_intent())],
    "the watchdog is not told of a start": lambda: [(Leases, "guard", _untold)],
    "a repeated request is another one": lambda: [(apply, "HANDLERS", _forgets_requests())],
}
OF_USERS: Final[dict[str, Callable[[], list[Patch]]]] = {
    "a job's limit is not asked for": lambda: [(concurrency, "may_start", lambda _table, _run: True)],
    "a new run does not end the one before": lambda: [(concurrency, "_cancel_older", lambda *_arguments: [])],
    "a tick that has failed is good enough": lambda: [
        (gates, "_decide", lambda _rule, states: decide(TriggerRule.ALL_DONE, states))
    ],
    "any answer opens an http gate": lambda: [(http_sensors, "get", _met)],
    "who waits has a slot": lambda: [(planner, "_free_slots", _a_slot_for_each_that_waits())],
    "replays take every slot": lambda: [(pools, "replays_max", _slots_of_all)],
    "a replay passes by a tick": lambda: [(replay_scheduler, "ticks_after", _all_but_the_first)],
    "a cancelled replay's runs go on": lambda: [(replays, "carry_out", _without_its_runs())],
    "an event is not sent": lambda: [(WebhookClient, "send", _not_sent)],
    "an event is given up at once": lambda: [(WebhookClient, "send", _given_up_at_once())],
    "an event has a new key at each try": lambda: [(notifier, "message", _with_the_tries)],
}
"""Those in what users ask for."""
OF_PODS: Final[dict[str, Callable[[], list[Patch]]]] = {
    "who takes work over begins it": lambda: [(AttemptFinder, "_adopt", _begins)],
    "who has lost its work to another stops it": lambda: [(OrphanCleaner, "is_adopted_elsewhere", _never)],
}
"""Those in how another agent goes on with work."""
OF_SHUTDOWNS: Final[dict[str, Callable[[], list[Patch]]]] = {
    "exit code 0 in a shutdown is a success": lambda: [(End, "outcome", _unaware_of_shutdowns(code=0))],
    "a shutdown's signal is the task's failure": lambda: [(End, "outcome", _unaware_of_shutdowns(code=143))],
    "work that may have finished is retried": lambda: [(Attempt, "may_have_finished", False)],
}
"""Those in the results of work that a shutdown has interrupted."""
OF_BLOBS: Final[dict[str, Callable[[], list[Patch]]]] = {
    "a blob is confirmed unread": lambda: [(BlobStore, "renew", _renews_unread)],
    "a confirmed blob keeps its age": lambda: [(BlobPack, "renew", lambda _pack, digests: len(digests))],
    "a confirmation never expires": lambda: [(blob_confirmations, "HELD_S", math.inf)],
    "one voter confirms for all": lambda: [(Confirmations, "unconfirmed", _unconfirmed_by_all())],
    "the sender counts itself unchecked": lambda: [(BlobReplication, "_hold_here", _always)],
}
"""Those in the replication of blobs, which `blobs.py` has to find."""
OF_CUSTOMERS: Final[dict[str, Callable[[], list[Patch]]]] = {
    "a value keeps its case": lambda: [(runs, "compared_value", lambda _job, params: params.get("customer") or "")],
    "a start time is not passed on": lambda: [(later_starts, "gates_of", lambda _command: ())],
}
"""Those in limits per value and later starts."""
ALL: Final = MUTANTS | OF_CUSTOMERS | OF_USERS | OF_PODS | OF_SHUTDOWNS | OF_BLOBS


@contextmanager
def patched(patches: list[Patch]) -> Iterator[None]:
    """The product with other values of some attributes."""
    with ExitStack() as stack:
        for target, attribute, mutant in patches:
            stack.enter_context(patch.object(target, attribute, mutant))
        yield


def plans_of(name: str) -> list[Chaos]:
    """The runs of which one has to find it. What is tense has fast disks; who does not wait needs a slow one."""
    if name in OF_USERS:
        return [led_anew(seed, 60.0) for seed in range(SEEDS_MAX)]
    if name in OF_CUSTOMERS:
        return [with_customers(seed) for seed in range(SEEDS_MAX)]
    if name in OF_PODS:
        return [replace(tense(seed), pods=1.0) for seed in range(SEEDS_MAX)]
    if name in OF_SHUTDOWNS:
        return [patching(seed) for seed in range(SEEDS_MAX)]
    if name == "the intent is not waited for":
        return [make(seed, 200.0) for seed in range(1, 1 + SEEDS_MAX)]
    first = 4 if name == "the watchdog is not told of a start" else 0  # those before it take long, and show nothing
    return [tense(seed) for seed in range(first, first + SEEDS_MAX)]


def find(name: str) -> str | None:
    """What the simulation says of a bug; None = it does not find it."""
    outcomes = map(blobs.play, range(SEEDS_MAX)) if name in OF_BLOBS else map(run, plans_of(name))
    with patched(ALL[name]()):
        return next((outcome.failure for outcome in outcomes if outcome.failure is not None), None)

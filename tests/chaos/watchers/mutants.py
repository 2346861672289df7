"""Deliberate bugs in the rules of watchers, each with the check that must catch it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from agent.service import event_room
from prime import _watch
from prime._basics import Event
from prime._file_events import FileEvents
from prime._watch import Call, End, Watcher
from tests.chaos.mutants import Patch, patched
from tests.chaos.watchers import oracle
from tests.chaos.watchers.play import Outcome, outcome_of

_COMMIT: Final = Watcher._commit
_CONSUME: Final = Watcher._consume
_RUN: Final = Watcher.run
_SUPERVISE: Final = Watcher.supervise
_CHECK_FILES: Final = FileEvents.check


class Mutant(NamedTuple):
    """A bug. seed: one that shows it, for CI. play: the stories that can show it, within `seeds_max` seeds."""

    patches: Sequence[Patch]
    check: str
    seed: int
    play: Callable[[int], Outcome] = outcome_of
    seeds_max: int = 100

    def shown_by(self, seed: int) -> Outcome | None:
        """Return the outcome of a seed if it fails this mutant's check."""
        with patched(self.patches):
            outcome = self.play(seed)
        return outcome if outcome.check == self.check else None


def _commits_one_late(watcher: Any, event: Event | None) -> None:
    earlier, watcher.pending = getattr(watcher, "pending", None), event
    if earlier is not None:
        _COMMIT(watcher, earlier)


def _with_a_key_per_delivery(watcher: Watcher, event: Event) -> None:
    _COMMIT(watcher, Event(f"{event.key}@{watcher.outside.monotonic()}", event.body))


def _saves_before_committing(watcher: Watcher, call: Call) -> None:
    events = call(watcher._state)
    watcher._checkpoint()
    _CONSUME(watcher, lambda _state: events)


def _closes_the_generator(watcher: Any, load: Callable[[], Call]) -> End:
    end = _RUN(watcher, load)
    getattr(watcher._events, "close", lambda: None)()
    return end


def _remembers_before_the_run(files: FileEvents) -> Iterator[Event | None]:
    for event in _CHECK_FILES(files):
        if event is not None:
            files._seen.add({bytes.fromhex(event.key.rpartition("@")[2]): ()})
        yield event


def _ignores_silence(watcher: Watcher) -> End | None:
    watcher._silent_since_s = None
    return _SUPERVISE(watcher)


def _always_succeeds(_watcher: Watcher) -> _watch.Outcome:
    return _watch.Outcome.STOPPED


MUTANTS: Final = {
    "2-yield-returns-early": Mutant([(Watcher, "_commit", _commits_one_late)], oracle.EARLY_ACKNOWLEDGEMENT, 0),
    "2-no-deduplication": Mutant([(Watcher, "_commit", _with_a_key_per_delivery)], oracle.DOUBLED, 0),
    "3-state-saved-early": Mutant([(Watcher, "_consume", _saves_before_committing)], oracle.LOST, 2),
    "4-no-backlog": Mutant([(event_room, "why_full", lambda *_arguments: "")], oracle.BACKLOG, 0),
    "8-generator-closed": Mutant([(Watcher, "run", _closes_the_generator)], oracle.EARLY_ACKNOWLEDGEMENT, 17),
    "file-remembered-early": Mutant([(FileEvents, "check", _remembers_before_the_run)], oracle.LOST, 39),
    "silence-ignored": Mutant([(Watcher, "supervise", _ignores_silence)], oracle.FALSE_GREEN, 21),
    "stop-counts-as-recovery": Mutant([(Watcher, "_planned_outcome", _always_succeeds)], oracle.FALSE_RECOVERY, 25),
}

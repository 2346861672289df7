"""The result of a story or a seed, and the shrinking of a story that fails."""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from tests.days.search.aged.play import AgedPlayer
from tests.days.search.aged.stories import AgedStory, aged_story_of
from tests.days.search.batches.play import BatchPlayer
from tests.days.search.batches.stories import BatchStory, batch_story_of
from tests.days.search.draw import conditional_story_of, rolling_story_of, story_of, with_defaults
from tests.days.search.gap_play import GapPlayer
from tests.days.search.gap_stories import GapStory, gap_story_of
from tests.days.search.keys.draw import key_story_of
from tests.days.search.keys.play import KeyPlayer
from tests.days.search.keys.stories import KeyStory
from tests.days.search.play import Player
from tests.days.search.stories import FALSE_ALARM, NO_NEWS, RESOLUTION, Broken, Story
from tests.days.search.wide_draw import wide_story_of

AnyStory = Story | GapStory | KeyStory | BatchStory
PLAYERS: Final = {
    Story: Player,
    GapStory: GapPlayer,
    KeyStory: KeyPlayer,
    BatchStory: BatchPlayer,
    AgedStory: AgedPlayer,
}
ERROR: Final = "error"  # the check of an outcome in which prime or the simulation has raised an exception


def _on_call_story_of(seed: int) -> AnyStory:
    """Return a story of any kind, with a user who acts only on notifications."""
    kind = "wide" if seed % 4 == 1 else _usual_kind(seed)
    return replace(DRAWS[kind](seed), on_call=True)


def _usual_kind(seed: int) -> str:
    if seed % 16 == 10:
        return "rolling"
    return "gaps" if seed % 4 == 3 else "days"


DRAWS: Final[dict[str, Callable[[int], AnyStory]]] = {
    "days": lambda seed: with_defaults(story_of(seed), seed),
    "when": lambda seed: with_defaults(conditional_story_of(seed), seed),
    "rolling": rolling_story_of,
    "gaps": gap_story_of,
    "wide": wide_story_of,
    "on-call": _on_call_story_of,
    "keys": key_story_of,
    "batches": batch_story_of,
    "aged": aged_story_of,
}


@dataclass(frozen=True)
class Outcome:
    """The result of a story. check: the one that has failed, "" = none."""

    story: AnyStory
    check: str
    failure: str
    transcript: list[str]
    cpu_s: float

    @property
    def kind(self) -> str:
        """What must stay while the story is shrunk. Some checks have variants, whose messages end differently."""
        return self.failure[-12:] if self.check in (FALSE_ALARM, NO_NEWS, RESOLUTION) else self.check

    def __str__(self) -> str:
        return "\n".join((*self.transcript, repr(self.story), self.failure))


def played(story: AnyStory) -> Outcome:
    """Play a story. Never raises: whatever goes wrong is the outcome."""
    began_s = time.process_time()
    player = PLAYERS[type(story)](story)
    check = failure = ""
    try:
        player.play()
    except Broken as broken:
        check, failure = broken.check, str(broken)
    except Exception as error:
        check, failure = ERROR, "".join(traceback.format_exception(error, limit=-6))
    return Outcome(story, check, failure, player.simulation.transcript, time.process_time() - began_s)


def outcome_of(seed: int, kind: str | None = None) -> Outcome:
    """Return the result of a seed's story. kind: a key of DRAWS. By default, each fourth is about gaps."""
    kind = kind or _usual_kind(seed)
    return played(DRAWS[kind](seed))


def shrunk(failed: Outcome) -> Outcome:
    """Return the outcome of a story that fails the same check, and passes it without any one of its parts."""
    position = 0  # the parts before it were needed, so the search goes on from here and then starts over
    tries = 0
    while tries < len(smaller := list(failed.story.smaller())):
        outcome = played(smaller[position % len(smaller)])
        if outcome.kind == failed.kind:
            failed, tries = outcome, 0
        else:
            position, tries = position % len(smaller) + 1, tries + 1
    return failed

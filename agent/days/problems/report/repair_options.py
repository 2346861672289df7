"""A remedy, and the parts of the commands in it: the options of a repair with their risks, and named ticks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.tick_ranges import Ticks
from agent.lineage import job_links
from agent.lineage.changes import is_forgotten, may_hide_success, needs_older
from agent.lineage.job_keys import path_of, record_of
from agent.lineage.times import Tick
from agent.runtable.rows.tick_rows import TickState
from agent.service.data_days import JobWindows
from agent.util.pacing import Steps
from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, flags
from agent.util.timestamps import timestamp

RISKS: Final = {
    "older": "--older runs old days after newer ones. Omit it if each run replaces all data",
    "stale": "--stale reruns successful days. An append-only load would write duplicate rows",
}


@dataclass(slots=True)
class Remedy:
    """What to do about a problem. See `ProblemGroupView`."""

    command: SuggestedCommand | None = None
    repairable: bool = False
    options: list[str] = field(default_factory=list)
    advice: list[str] = field(default_factory=list)
    replay: str | None = None
    inputs: list[Ticks] = field(default_factory=list)
    command_advice: list[str] = field(default_factory=list)
    names_ticks: bool = False
    project: str | None = None

    @property
    def command_line(self) -> str:
        """The rendered command, or "" if there is none."""
        return str(self.command or "")

    def advise_on_command(self, text: str) -> None:
        """Add advice that only a user of the command line needs, because the console has a dialog for it."""
        self.advice.append(text)
        self.command_advice.append(text)

    def add_arguments(self, arguments: Iterable[Argument]) -> None:
        """Append arguments to the command."""
        assert self.command is not None
        self.command = self.command.with_options(arguments)

    def add_options(self, options: Sequence[str]) -> None:
        """Append options such as `older` to the command, and their risks to the advice."""
        self.add_arguments(flags(*options))
        for option in options:
            self.advise_on_command(RISKS[option])


def needed_options(finder: OpenTickFinder, ticks: Ticks) -> Iterator[str]:
    """Yield the options without which a repair leaves out some ticks.

    A tick that was marked as failed needs `stale`, because its task has succeeded. So does a forgotten tick, which may
    have succeeded, and a tick whose input must be rerun because it is forgotten.
    """
    if needs_older(finder.table, finder.needs(ticks.path).kind, Tick(*ticks.key, ticks.first_ms)):
        yield "older"
    may_have_succeeded = may_hide_success(finder.table, ticks.key, ticks.state)
    if ticks.state is TickState.MARKED_FAILED or may_have_succeeded or _has_forgotten_input(finder, ticks):
        yield "stale"


def _has_forgotten_input(finder: OpenTickFinder, readers: Ticks) -> bool:
    """Return whether nothing is known of an upstream tick in the period of some ticks, so that they cannot start."""
    table = finder.table
    for key in job_links.upstreams(table, readers.key):
        record = record_of(table, key)
        if not record.at_limit:
            continue
        after_ms = finder.timelines.span_start_ms(readers.path, readers.first_ms)
        for span in record.states.within(after_ms, readers.last_ms):
            ticks = finder.timelines.within(path_of(key), *span) if span.state is TickState.FORGOTTEN else None
            if ticks and any(is_forgotten(table, key, at_ms) for at_ms in (ticks.first_ms, ticks.last_ms)):
                return True
    return False


def stale_options(finder: OpenTickFinder, ranges: Iterable[Ticks]) -> Steps[list[str]]:
    """Return the options without which a repair leaves out some stale or marked ticks.

    That is always `stale`. `older` is added if one of the ticks could overwrite the data of a later one.
    """
    for ticks in ranges:
        if "older" in needed_options(finder, ticks):
            return ["older", "stale"]
        yield
    return ["stale"]


def stale_remedy(finder: OpenTickFinder, selection: tuple[Argument, ...], ranges: Iterable[Ticks]) -> Steps[Remedy]:
    """Return the command that repairs some stale or marked ticks. `selection` has the arguments that select them."""
    options = yield from stale_options(finder, ranges)
    remedy = Remedy(SuggestedCommand(Verb.REPAIR, selection, flags(*options)), repairable=True, options=options)
    if "older" in options:
        remedy.advice.append(RISKS["older"])
    return remedy


def import_command(ticks: Ticks, tick_ms: int, windows: JobWindows) -> SuggestedCommand:
    """Return the command that gives a success to one tick of a range without runs."""
    project, job = ticks.key
    days = windows.span([ticks.path], tick_ms, tick_ms)  # None unless a day selects just this tick
    when = Argument("day", str(days.first)) if days else Argument("at", timestamp(tick_ms))
    selection = (Argument(value=job), Argument("project", project), when)
    return SuggestedCommand(Verb.IMPORT, selection, (Argument("state", "success"),))

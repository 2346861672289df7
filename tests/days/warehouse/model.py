"""The model: what users have done to the jobs, and what tasks have written. It knows nothing of the run table."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Any, Final

from tests.days.warehouse.specs import Spec
from tests.days.warehouse.timetables import short

NEVER: Final = math.inf
STORY_LINES: Final = 25  # lines about tasks and runs; every change of a job is printed too


class Wrong(AssertionError):
    """A broken rule. tables: the jobs whose story explains it."""

    def __init__(self, rule: str, text: str, *tables: str) -> None:
        super().__init__(f"{rule}: {text}")
        self.tables = tables


@dataclass
class Pause:
    """A time in which a schedule gave no runs. why: `disabled`, `deleted` or `external`."""

    why: str
    begin: int
    end: float = NEVER


@dataclass
class Job:
    """A job over its whole life. versions: each with the time of its apply. names: the last one is current."""

    table: str
    names: list[str]
    namespace: str
    versions: list[tuple[int, Spec]] = field(default_factory=list)
    pauses: list[Pause] = field(default_factory=list)

    @property
    def name(self) -> str:
        """Its current name."""
        return self.names[-1]

    @property
    def spec(self) -> Spec:
        """The version that was applied last."""
        return self.versions[-1][1]

    def spec_at(self, at_ms: int) -> Spec:
        """Return the version that was in force at a time. The first one reaches back."""
        return next((spec for since, spec in reversed(self.versions) if since < at_ms), self.versions[0][1])

    def paused(self, begin: float, end: float, *why: str) -> bool:
        """Return whether it was paused at any time of a period, for one of these reasons."""
        return any(one.why in why and one.begin <= end and begin <= one.end for one in self.pauses)

    def resume(self, at_ms: int, *why: str) -> None:
        """End the pauses with these reasons."""
        for pause in self.pauses:
            if pause.why in why:
                pause.end = min(pause.end, at_ms)


@dataclass
class Load:
    """What the instances of one run have done.

    Attributes:
        began: when its task first started.
        window: the data that its task was given, or that an operator has vouched for.
        listed: the values that its hook has found last.
        loaded: the values that are written, since a user last asked for all of them again.
        complete: all of its data is written.
        vouched: an operator has said so.
        ready: its command has succeeded, or an operator has said so.
        working: the number of its task's attempts that run now.
        read: for each value, when the inputs that it has read were written.
        versions: for each value, the version of the job that has loaded it.
    """

    run: str
    table: str
    tick: int
    spec: Spec | None = None
    began: float = NEVER
    window: tuple[int, int] = (0, 0)
    listed: tuple[str, ...] = ()
    loaded: set[str] = field(default_factory=set)
    complete: bool = False
    vouched: bool = False
    ready: bool = False
    working: int = 0
    read: dict[str, dict[tuple[str, int], int]] = field(default_factory=dict)
    versions: dict[str, int] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.table}[{short(self.tick)}] (run {self.run[:6]})"


@dataclass
class Partition:
    """The data of one tick of a table.

    Attributes:
        tried: when a task first started for it.
        since: when it was first complete, or was said to be.
        written: when a task last completed it.
        last: the run that has touched it last; None after a report of another scheduler.
        kept: the work that a repair takes over into the next run.
        skipped: its task or a run of it was skipped, whatever has become of that run.
    """

    tried: float = NEVER
    since: float = NEVER
    written: int = 0
    last: Load | None = None
    kept: Load | None = None
    skipped: bool = False
    loads: list[Load] = field(default_factory=list)

    @property
    def is_there(self) -> bool:
        """Whether the last work on it has completed it, or somebody has said so."""
        return self.since < NEVER and (self.last is None or self.last.complete or self.last.vouched)


class Model:
    """All jobs and their data.

    Attributes:
        specs: every version that was sent to prime, by table and number.
        manual: the runs that stand for no tick, and whether each waits for its dependencies.
        replays: each as prime has accepted it, by id. prime forgets them earlier than their runs.
        unchecked: the runs that may end as a success without their data.
        dismissed: whether a user has dismissed stale ticks, which then look fresh.
        opened: when the HTTP dependency of a tick was first met.
    """

    def __init__(self, now: Callable[[], int]) -> None:
        self.now = now
        self.jobs: dict[str, Job] = {}
        self.specs: dict[tuple[str, int], Spec] = {}
        self.loads: dict[str, Load] = {}
        self.manual: dict[str, bool] = {}
        self.replays: dict[str, Any] = {}
        self.unchecked: dict[str, None] = {}
        self.opened: dict[tuple[str, int], int] = {}
        self.dismissed = False
        self.counts: Counter[str] = Counter()
        self._partitions: dict[tuple[str, int], Partition] = {}
        self._ticks: dict[str, list[int]] = {}
        self._story: list[tuple[int, str, bool, str]] = []

    # -- jobs and their ticks ----------------------------------------------------------------------------------------

    def applied(self, job: Job, spec: Spec, at_ms: int) -> None:
        """Note a version that prime has accepted."""
        self.jobs[job.table] = job
        job.versions.append((at_ms, spec))
        job.resume(at_ms, "deleted")
        self._ticks.clear()

    def named(self, name: str) -> Job:
        """Return the job that has or had a name."""
        return next(job for job in self.jobs.values() if name in job.names)

    def ticks(self, table: str) -> list[int]:
        """Return the ticks of a job: for each period those of the version that was in force then."""
        if table not in self._ticks:
            versions = self.jobs[table].versions
            bounds = [-NEVER, *(since for since, _spec in versions[1:]), NEVER]
            self._ticks[table] = [
                tick
                for number, (_since, spec) in enumerate(versions)
                for tick in (spec.timetable.ticks if spec.timetable else self.ticks(spec.after))
                if bounds[number] < tick <= bounds[number + 1]
            ]
        return self._ticks[table]

    def between(self, table: str, after: float, through: float) -> list[int]:
        """Return the ticks of a job that are later than one time and not later than another."""
        ticks = self.ticks(table)
        return ticks[bisect_right(ticks, after) : bisect_right(ticks, through)]

    def is_tick(self, table: str, at_ms: int) -> bool:
        """Return whether a time is a tick of a job."""
        return bool(self.between(table, at_ms - 1, at_ms))

    def before(self, table: str, at_ms: int) -> int | None:
        """Return the latest tick of a job that is earlier than a time."""
        ticks = self.ticks(table)
        place = bisect_left(ticks, at_ms)
        return ticks[place - 1] if place else None

    def followed(self, table: str, tick: int) -> list[Job]:
        """Return a job, the job that its tick follows, and so on."""
        job = self.jobs[table]
        after = job.spec_at(tick).after
        return [job, *(self.followed(after, tick) if after else ())]

    def inputs(self, load: Load, table: str) -> list[int]:
        """Return the ticks of a table that a run reads (docs/reference/dependencies.md)."""
        spec, tick = load.spec, load.tick
        assert spec is not None
        latest = self.before(table, tick + 1)
        if latest is None:
            return []
        after = (self.before(spec.table, tick) or latest) if spec.window.incremental else spec.window.before(latest)
        by_time = self.between(table, min(after, latest - 1), latest)
        if (later := self._completing(load, table)) is None:
            return by_time
        lag = later.tick - later.window[1]
        return [one for one in by_time if one - lag > load.window[0]]

    def _completing(self, load: Load, table: str) -> Load | None:
        """Return the later tick with the end of its window that a run has waited for. Then only windows count."""
        later = (self.partition(table, tick) for tick in self.between(table, load.tick, load.began))
        loads = (one.last for one in later if one.last and one.since <= load.began)
        return next((one for one in loads if one.window[0] < load.window[1] <= one.window[1]), None)

    # -- data --------------------------------------------------------------------------------------------------------

    def partition(self, table: str, tick: int) -> Partition:
        """Return the data of a tick, which is empty at first."""
        return self._partitions.setdefault((table, tick), Partition())

    def written_after(self, table: str, tick: int) -> float:
        """Return when a later time first got data, also one that is no tick, as an import can have it."""
        later = (one.since for (of, at), one in self._partitions.items() if of == table and at > tick)
        return min(later, default=NEVER)

    def load(self, run: str, table: str, tick: int) -> Load:
        """Return the work of a run. At first it has none, or what a repair has kept."""
        if run not in self.loads:
            partition = self.partition(table, tick)
            self.loads[run] = replace(partition.kept, run=run) if partition.kept else Load(run, table, tick)
            partition.kept = None
        return self.loads[run]

    def touch(self, load: Load, *, written: bool = False) -> None:
        """Note that the task of a run has started or ended, or that an operator has vouched for it."""
        if load.run in self.manual:
            return
        partition = self.partition(load.table, load.tick)
        partition.last, partition.tried = load, min(partition.tried, load.began)
        if load.complete or load.vouched:
            partition.since = min(partition.since, self.now())
        if written:
            partition.written = self.now()
        if not any(known is load for known in partition.loads):
            partition.loads.append(load)

    def expect_again(self, load: Load) -> None:
        """Note that a user has asked for the whole task of a run again."""
        load.loaded.clear()
        load.complete = load.vouched = False
        self.unchecked[load.run] = None

    # -- the story ---------------------------------------------------------------------------------------------------

    def tell(self, table: str, text: str, *, lasting: bool = False) -> None:
        """Add a line to the story. table: "" if it concerns all. lasting: it matters however long ago it was."""
        self._story.append((self.now(), table, lasting, text))

    def story(self, tables: Iterable[str] | None = None) -> list[str]:
        """Return what has happened to some jobs in short, or everything."""
        lines = self._story
        if tables is not None:
            concerned = {"", *tables}
            lines = [line for line in lines if line[1] in concerned]
            recent = [at_ms for at_ms, _table, lasting, _text in lines if not lasting][-STORY_LINES:]
            lines = [line for line in lines if line[2] or line[0] >= recent[0]]
        return [f"{short(at_ms)}  {text}" for at_ms, _table, _lasting, text in lines]

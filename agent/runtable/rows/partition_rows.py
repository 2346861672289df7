"""The rows of job families and partition sets (docs/design/partitions.md)."""

from __future__ import annotations

from agent.runtable.rows.base_row import NEVER, Count, FrozenRow
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.schedule_rows import ScheduleTerms, TickLimits


class KeyDates(FrozenRow, frozen=True):
    """A key's inclusive data dates, as `YYYY-MM-DD`. An empty date leaves that end open."""

    first: str = ""
    last: str = ""

    @property
    def is_active(self) -> bool:
        """Whether the key has not been removed."""
        return not self.last


class PartitionSet(FrozenRow, frozen=True):
    """The keys of a named set, including removed ones, and the log index of its last change."""

    keys: dict[str, KeyDates] = {}
    index: Count = 0


class Family(FrozenRow, frozen=True):
    """An applied job with `partitions`. It never runs, but each key has a member job.

    Attributes:
        job, terms, resources: the definition from which members are copied. The resources are a sample key's.
        set_name: its named set, or "" if it has a fixed list.
        listed: the keys in that fixed list.
        keys: the keys that have a member, sorted, including removed ones.
        former_names: the names by which dependencies still find it after a rename.
        index: the log index of its last change.
    """

    job: Job
    terms: ScheduleTerms
    resources: JobResources
    set_name: str = ""
    listed: tuple[str, ...] = ()
    keys: dict[str, KeyDates] = {}
    former_names: tuple[str, ...] = ()
    index: Count = 0

    @property
    def active(self) -> list[str]:
        """The keys that have not been removed."""
        return [key for key, dates in self.keys.items() if dates.is_active]

    @property
    def unlisted(self) -> list[str]:
        """The keys that were deleted from its fixed list, and stay active until they are pruned."""
        return [] if self.set_name else sorted({*self.active} - {*self.listed})


class Member(FrozenRow, frozen=True):
    """What sets a member apart from its family. `resources` is None if its tables are the family's."""

    dates: KeyDates = KeyDates()
    limits: TickLimits = TickLimits()
    resources: JobResources | None = None


class FamilyChange(FrozenRow, frozen=True):
    """The members of one family that a command stores. A command that redefines the family lists all of them.

    Attributes:
        set_name, listed: as in `Family`.
        members: by key. None deletes the member with its history.
        needed_after_ms: a new key misses only later ticks. A full rebuild needs just its latest one.
    """

    set_name: str = ""
    listed: tuple[str, ...] = ()
    members: dict[str, Member | None] = {}
    needed_after_ms: int = NEVER


class PartitionChanges(FrozenRow, frozen=True):
    """The changes that one command makes to a project's families and sets.

    Attributes:
        seen_index: the command is rejected if any of the project's families or sets has changed since.
        families: by name.
        sets: by `project/namespace/set`, the keys that change. None deletes a key.
        outdated: the ticks (`project/job`, after, through) that read a deleted member, and so become stale.
    """

    seen_index: Count
    families: dict[str, FamilyChange] = {}
    sets: dict[str, dict[str, KeyDates | None]] = {}
    outdated: tuple[tuple[str, int, int], ...] = ()

"""What the reconciler asks of each event: what is wrong, what is being fixed, and how to word it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from agent.runtable.rows.notification_rows import Announcement, NamedJobs, ProblemFacts, Told
from agent.service.job_groups import JobGroup
from agent.util.suggested_commands import SuggestedCommand
from agent.util.time_sets import Periods

PATIENCE_MS: Final = 6 * 3_600_000  # the longest that a message waits
NAMED_MAX: Final = 20  # jobs in each list of a message (P12)
TEXT_MAX: Final = 500  # characters of a cause


@dataclass(slots=True, kw_only=True, eq=False)
class Finding:
    """The data that is wrong because of one root job and one cause. Jobs are named as `project/job`.

    Attributes:
        jobs: those that need an operator, and whose endpoints are notified. Empty while all days are being fixed.
        wrong: the days by job, including those that are being fixed.
        idle: the days by job that nobody is fixing.
        group: findings with the same group can share an alert. "" = it gets its own.
        group_for_people: the same, but only in Slack and email.
        patience_ms: how long a message waits for work that may fix it.
        oldest_ms: the time of its oldest part. The wait restarts when that part is fixed.
        is_expired: its real cause is no longer known, so it is no news to an alert that has some of its days.
    """

    cause: str
    root: str
    jobs: Collection[str]
    wrong: Mapping[str, Periods]
    idle: Mapping[str, Periods]
    group: str = ""
    group_for_people: str = ""
    patience_ms: int = 0
    oldest_ms: int = 0
    is_expired: bool = False


class Draft(NamedTuple):
    """A message, as the fields of `Announcement` with these names. `facts.key` is the key for a new alert."""

    facts: ProblemFacts
    problem: str
    root: str
    root_ms: int


class Source[F: Finding](ABC):
    """One event's view of one namespace at one moment. Its coroutines raise Refusal and StoreError."""

    findings: Sequence[F]
    is_exact = False  # a message needs no second look to confirm it
    causes_change = False  # a retry can give the same day another cause
    repeats_commands = True  # running the same command again can fix more

    @abstractmethod
    async def draft(self, endpoint: str, findings: Sequence[F]) -> Draft:
        """Return the message for some findings of one group."""

    @abstractmethod
    def adopt(self, row: Announcement) -> Iterable[Told]:
        """Return what an alert from 0.27.0 covers. The result may include days that have been fixed since."""

    @abstractmethod
    def in_progress(self, job: str, days: Periods, /) -> Periods:
        """Return the days of a job that are running again, or are queued to. It may omit those outside `days`."""

    def unfixed(self, job: str, days: Periods, /) -> Periods:
        """Return the days of a job that have neither succeeded nor been dismissed, even if no finding lists them."""
        return self.in_progress(job, days)

    def rerun_since(self, _job: str, _days: Periods, _since_ms: int, /) -> Periods:
        """Return those of some unlisted days that have succeeded after a time, and are now wrong for another reason."""
        return ()

    async def needs(self, _findings: Sequence[F], /) -> set[str]:
        """Return what a command must provide for to fix the findings of one group. Without any, no follow-up is sent.

        An earlier command still works if it was made for all of these needs.
        """
        return set()

    def is_blocked(self, _job: str, _days: Periods, _in_command: Mapping[str, Periods], /) -> bool:
        """Return whether a command would leave out some of these days, because an input outside it is missing."""
        return False

    def follows_up(self, _job: str, /) -> bool:
        """Return whether a job's endpoints accept a second message with the same key."""
        return True

    def relapsed_ms(self, _findings: Sequence[F], /) -> int:
        """Return when a job of some findings last began to fail again after a success, or 0."""
        return 0

    def repaired_ms(self, _job: str, _days: Periods, /) -> int:
        """Return when an operator's last successful repair of any of these days began, or 0."""
        return 0


def named_jobs(groups: Iterable[JobGroup]) -> tuple[NamedJobs, ...]:
    """Return grouped jobs as a message stores them."""
    return tuple(NamedJobs(f"{group.project}/{group.job}", group.count, group.keys) for group in groups)


def needs_of(command: SuggestedCommand | None) -> set[str]:
    """Return the needs that a command provides for: its verb and the names of its options."""
    return {command.verb.value, *(argument.option for argument in command.options)} if command else set()

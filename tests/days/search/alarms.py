"""The part of the oracle that knows what prime must not list or run. It imports nothing of prime."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import product

from tests.days.data import DAY
from tests.days.search.oracle import Warehouse
from tests.days.search.stories import FALSE_ALARM, Broken, Job, date_of


def _named(job: Job, tick: float) -> str:
    return f"{job.name} of {date_of(job.days_of(tick)[-1])}"


class Alarms:
    """What has happened, as far as it justifies a listed problem or a run.

    Attributes:
        named: the jobs with `on_stale: ignore` that the user has named in a command.
        changed: the jobs whose reloads may count as changes, since prime last listed nothing.
    """

    def __init__(self, warehouse: Warehouse, *, declares_builds: bool) -> None:
        self._declares_builds = declares_builds
        self._warehouse = warehouse
        self.named: set[str] = set()
        self.changed: set[str] = set()
        self._has_failed: set[str] = set()  # a repair that keeps work has no hash, so the next reload is a change
        self._dismissed: set[tuple[str, float]] = set()
        self._troubles: list[tuple[float, float]] = []
        self._failed_reloads: set[tuple[str, float]] = set()
        self._failed_retries: dict[tuple[str, int], set[float]] = {}  # by load and night
        self._first_failed_retry: dict[str, int] = {}  # its night, by load
        self._unlimited_until = 0.0  # up to this time, all failed reloads may get a try

    def trouble(self, first: float, last: float) -> None:
        """Note a period in which something went wrong, or the user did something that can leave days missing."""
        self._troubles.append((first, last))

    def is_quiet(self, first: float, last: float) -> bool:
        """Return whether a period had no trouble."""
        return not any(begin <= last and first <= end for begin, end in self._troubles)

    def command(self, now: float) -> None:
        """Note that the user types a command, or that the cluster returns."""
        self._unlimited_until = max(self._unlimited_until, now + DAY)

    def dismissed(self, job: Job, tick: float) -> None:
        """Note that the user has dismissed a tick whose run had ended."""
        self._dismissed.add((job.name, tick))

    def marked(self, job: Job, tick: float) -> None:
        """Note that the user has marked a tick as failed. Like any new result, that overrides its dismissal."""
        self._dismissed.discard((job.name, tick))

    def started(self, job: Job, tick: float) -> None:
        """Note that a task starts. Raises Broken if it sends a mail that the user does not want."""
        if job.kind == "mail" and job.name not in self.named:
            if tick in self._warehouse.succeeded[job.name]:
                raise Broken(FALSE_ALARM, f"{_named(job, tick)} is sent again")
            if (job.name, tick) in self._dismissed:
                raise Broken(FALSE_ALARM, f"{_named(job, tick)} is sent, although it was dismissed")
        self._dismissed.discard((job.name, tick))

    def failed(self, job: Job, tick: float, now: float) -> None:
        """Note a failure. Raises Broken if one night has tried several old reloads, although retries keep failing."""
        self._has_failed.add(job.name)
        if not job.lookback or tick not in self._warehouse.succeeded[job.name]:
            return
        night = int((now - job.at) // DAY)
        is_beyond_lookback = tick // DAY < night - job.lookback
        is_retry = (job.name, tick) in self._failed_reloads
        keeps_failing = is_retry and self._first_failed_retry.setdefault(job.name, night) < night
        if keeps_failing and is_beyond_lookback and now > self._unlimited_until:
            tried = self._failed_retries.setdefault((job.name, night), set())
            tried.add(tick)
            if len(tried) > 1:
                raise Broken(FALSE_ALARM, f"one night tries {len(tried)} failed reloads of {job.name}, all in vain")
        self._failed_reloads.add((job.name, tick))

    def succeeded(self, job: Job, tick: float, now: float) -> None:
        """Note a success."""
        if (job.name, tick) in self._failed_reloads:
            self._failed_reloads.remove((job.name, tick))
            self._unlimited_until = max(self._unlimited_until, now + DAY)

    def decided_anew(self, job: Job, ticks: Iterable[float], now: float) -> None:
        """Note a mark. It ends the dismissals of the jobs after these ticks."""
        followers = [one.name for one in self._warehouse.jobs.values() if one.after and one.above[0] == job.name]
        reopened = self._dismissed & set(product(followers, ticks))
        if reopened:  # they are missing again
            self.trouble(now, now)
        self._dismissed -= reopened

    def check_quiet_night(self, missing: Collection[str], stale: Collection[str]) -> None:
        """Raise Broken unless a night without trouble has left only jobs stale that wait for an operator.

        With `compare_data`, not even those may be stale, unless a reload has written other rows or has been overlapped.
        """
        if missing:
            raise Broken(FALSE_ALARM, f"after a quiet night, days of {min(missing)} are missing")
        for name in sorted(stale):
            if not self._may_stay_stale(self._warehouse.jobs[name]):
                raise Broken(FALSE_ALARM, f"after a quiet night, {name} is stale")

    def _may_stay_stale(self, job: Job) -> bool:
        above = [self._warehouse.jobs[name] for name in job.above]
        if job.kind == "mail" or not any(map(self._is_reloaded, above)):
            return False
        return not self._runs_by_itself(job) or any(map(self._may_stay_stale, above))

    def _is_reloaded(self, job: Job) -> bool:
        """Return whether a lookback or a rolling window changes past days of a job, or of a job above it."""
        if job.rolls:
            return True
        if job.lookback and (not job.compares or job.name in self.changed | self._has_failed):
            return True
        return any(self._is_reloaded(self._warehouse.jobs[name]) for name in job.above)

    def _runs_by_itself(self, job: Job) -> bool:
        """Return whether a job has `on_stale: run`, or is a rebuild with `needs_ticks: latest` above such a job."""
        if job.kind != "build":
            return job.on_stale == "run"
        return self._declares_builds and any(
            job.name in one.above and one.on_stale == "run" for one in self._warehouse.jobs.values()
        )

    def check_listed(self, job: Job, ticks: Iterable[float]) -> None:
        """Raise Broken if one of the ticks that prime lists as missing was dismissed."""
        for tick in ticks:
            if (job.name, tick) in self._dismissed:
                raise Broken(FALSE_ALARM, f"{_named(job, tick)} was dismissed, and is missing again")

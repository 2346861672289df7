"""The four properties of alerts, checked against a story's history. It imports nothing from prime.

- No news, no message: `_open` and `_follow_up`.
- Bounded silence: `_check_silence`.
- Commands work: `_check_command`. The player also checks that running each command once repairs everything.
- One resolution: `_resolve` and `_check_lingering`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from math import inf
from typing import Final

from tests.days.data import DAY
from tests.days.search.day_states import ABSENT, Day, DayStates
from tests.days.search.history import Fact, Message, time_of
from tests.days.search.stories import ADVICE, MINUTE, NO_NEWS, RESOLUTION, SILENCE, Broken, Story, date_of

DELAY: Final = 1.5 * MINUTE  # a minute, and the 30 seconds in which an automatic repair may start
INTERVAL: Final = 5 * MINUTE  # before the second alert for a cause; it doubles with each open alert
PATIENCE: Final = 6  # hours that other work or other alerts may delay a message
POSTPONEMENT: Final = 10 * MINUTE  # the same for a backfill of other days that holds up an automatic repair
ROOTS_MAX: Final = 20  # that prime remembers for the stale days of one job
STALE: Final = "stale"
_OF_EVENTS: Final = ("failed_events", "triggered_events")  # the kinds of `stale` and of `problem` alerts
_EXPIRED: Final = "its run is no longer kept"  # the cause of any failure, once its run has expired
_FAILURE: Final = re.compile(r"exit code \d+|^marked")
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")


@dataclass(eq=False)
class Alert:
    """An open alert.

    Attributes:
        days: those that it stands for, and that may still be wrong.
        named: its days at the time of its last message.
        blockers: the missing days that have held up its command since then.
        stale_builds: the same for the rebuilds in open `stale` alerts.
        fixed_at: since when it has had no days.
        may_pass: it is news even if prime then fixes its days without help, as after a failure or a missed tick.
    """

    first: Message
    last: Message
    roots: set[str]
    days: set[Day] = field(default_factory=set)
    named: set[Day] = field(default_factory=set)
    blockers: set[Day] = field(default_factory=set)
    stale_builds: set[Day] = field(default_factory=set)
    fixed_at: float = inf
    may_pass: bool = False

    @property
    def is_stale(self) -> bool:
        """Whether it is about stale days, rather than missing days or failed events."""
        return self.first.kind == STALE


@dataclass
class _Silence:
    """The wait for a message about a wrong day: since when nobody has been fixing it, and how long it is excused."""

    since: float
    excused_until: float


class AlertOracle:
    """Replays a history, and raises Broken at the first violation."""

    def __init__(self, story: Story) -> None:
        self._story = story
        self._days = DayStates(story.jobs)
        self._alerts: dict[str, Alert] = {}
        self._named: dict[Message, set[Day]] = {}
        self._silences: dict[Day, _Silence] = {}
        self._stale: dict[Day, set[str]] = {}
        self._missing: set[Day] = set()  # including the closed days that others wait for
        self._now = 0.0

    @property
    def forgotten(self) -> set[Day]:
        """The days that were correct or closed when prime forgot their results."""
        return self._days.forgotten

    def check(self, history: Iterable[Fact | Message], until: float) -> None:
        """Check the part of the history since the last call."""
        for entry in sorted((*self._due_ticks(until), *history), key=lambda entry: entry.at):
            self._advance(entry.at)
            if isinstance(entry, Message):
                self._receive(entry)
            elif entry.what == "followed":
                self._check_command(*entry.details)
            else:
                self._days.learn(entry)
        self._advance(until)

    def _due_ticks(self, until: float) -> Iterator[Fact]:
        for job in self._story.jobs:
            for tick in {job.tick_of(day) for day in job.due_days(until)}:
                if job.kind == "batch" and tick < self._story.begin * DAY:  # the cursor loads all earlier days at once
                    continue
                inputs = (self._days.jobs[name] for name in job.above)
                awaited = (one.tick_of(job.days_of(tick)[-1]) for one in inputs if one.kind != "event")
                at = max(tick, self._story.backfill_at, *awaited)  # a report can be due before its load
                if self._now < at <= until:
                    yield Fact(at, "due", (job.name, tick))

    def _advance(self, until: float) -> None:
        """Check a period in which nothing happened."""
        if until > self._now and (self._story.alerts or self._story.on_call):
            self._update_alerts()
            self._check_silence(until)
            self._check_lingering(until)
        self._now = max(self._now, until)

    def _update_alerts(self) -> None:
        """Drop the days that are fixed, and let more days with the same root and cause join."""
        self._stale = self._days.stale()
        self._missing = self._days.awaited().union(self._days.missing)
        for alert in self._alerts.values():
            if alert.is_stale:
                alert.days = self._stale_days(alert.roots, alert.first.namespace)
            else:
                causes = {(day.job, self._cause(day)) for day in alert.days & self._missing}
                if (announced := _failure_in(alert.last.why)) and not _names_ticks(alert.last.command):
                    jobs = {job for job, cause in causes if cause != "closed" or job in alert.last.roots}
                    causes |= {(job, announced) for job in jobs}  # its command also repairs these
                hidden = {job for job, _cause in causes if self._days.jobs[job].namespace != alert.first.namespace}
                joining = (day for day in self._missing if day.job in hidden or (day.job, self._cause(day)) in causes)
                alert.days = set(joining)
                alert.stale_builds |= self._stale_builds_above(alert.days)
            alert.blockers |= self._blockers(alert.days)
            may_stay_open = alert.days or (alert.is_stale and self._has_merged_roots())
            alert.fixed_at = inf if may_stay_open else min(alert.fixed_at, self._now)

    def _has_merged_roots(self) -> bool:
        """Return whether a stale job has so many inputs that prime may blame the wrong one."""
        return any(len(self._days.jobs[day.job].above) > ROOTS_MAX for day in self._stale)

    def _blockers(self, days: Iterable[Day]) -> set[Day]:
        if not self._missing:
            return set()
        return self._missing & set().union(*map(self._days.prerequisites, days))

    def _stale_builds_above(self, days: Iterable[Day]) -> set[Day]:
        reported = (day for alert in self._alerts.values() if alert.is_stale for day in alert.days)
        builds = {day for day in reported if self._days.jobs[day.job].kind == "build"}
        return builds and builds & set().union(*map(self._days.prerequisites, days))

    def _is_blocked(self, day: Day) -> bool:
        """Return whether a day has not run because an input is missing, which makes that input the root cause."""
        return self._days.missing.get(day) == ABSENT and bool(self._blockers([day]))

    def _cause(self, day: Day) -> str:
        """Return why a day is missing. The reasons that only prime can tell apart count as one, which is ""."""
        if day in self._days.closed:
            return "closed"
        return "" if self._days.jobs[day.job].kind == "event" else _failure_in(self._days.missing[day])

    def _stale_days(self, roots: Collection[str], namespace: str) -> set[Day]:
        blamed = (day for day, causes in self._stale.items() if not causes.isdisjoint(roots))
        return {day for day in blamed if self._days.jobs[day.job].namespace == namespace}

    def _days_of(self, root: str, message: Message) -> set[Day]:
        """Return the days that may be wrong because of a job, for the reason that a message gives."""
        if message.kind == STALE:
            return self._stale_days([root], message.namespace)
        days = {day for day in self._missing if day.job == root}
        if message.kind in _OF_EVENTS or self._days.jobs[root].namespace != message.namespace:
            return days  # events share an alert whatever their errors, and another team's errors are hidden
        if _EXPIRED in message.why:
            return days
        return {day for day in days if self._cause(day) == _failure_in(message.why) or day in self._days.closed}

    def _alerts_in(self, namespace: str) -> list[Alert]:
        return [alert for alert in self._alerts.values() if alert.first.namespace == namespace]

    def _receive(self, message: Message) -> None:
        self._update_alerts()
        if message.resolves:
            self._resolve(self._alerts.pop(message.key), message)
            return
        if message.key in self._alerts:
            self._follow_up(self._alerts[message.key], message)
        else:
            self._alerts[message.key] = self._open(message)
        alert = self._alerts[message.key]
        alert.last = message
        alert.named = set(alert.days)
        alert.blockers = set()
        alert.stale_builds = set()
        days = set().union(*(self._days_of(root, message) for root in message.roots))
        self._named[message] = {day for day in days if not self._is_blocked(day)}

    # No news, no message

    def _open(self, message: Message) -> Alert:
        for root in message.roots:
            if not self._days_of(root, message):
                raise Broken(NO_NEWS, f"alert {message} blames {root}, which has caused no such problem")
            if self._is_known(root, message):
                raise Broken(NO_NEWS, f"alert {message} blames {root}, which an open alert covers")
        roots = set(message.roots)
        if message.root_count > len(roots):
            roots |= {name for name in self._days.jobs if not self._is_known(name, message)}
        days = {root: found for root in roots if (found := self._days_of(root, message))}
        if message.root_count > len(days):
            raise Broken(NO_NEWS, f"alert {message} counts too many jobs")
        alert = Alert(message, message, set(days), set().union(*days.values()))
        is_postponed = alert.is_stale and any(self._days.work_ahead(day) & self._days.promised for day in alert.days)
        is_incident = any(self._days.has_failed(day) or self._days.is_missed(day) for day in alert.days)
        precedes_lookback = "new revision" in message.why and any(map(self._days.will_look_back, days))
        alert.may_pass = is_postponed or is_incident or precedes_lookback
        return alert

    def _is_known(self, root: str, message: Message) -> bool:
        days = self._days_of(root, message)
        if _names_ticks(message.command):  # the job's other missing days may belong to another alert
            days = days & self._days.closed or days
        for alert in self._alerts_in(message.namespace):
            if days <= self._days.closed and alert.last.command != message.command:
                continue  # waiting for a dismissed or deleted day is a new cause, which needs another command
            has_expired = _EXPIRED in message.why and not alert.is_stale  # which is no new reason
            is_same_reason = has_expired or _reason(alert.last) == _reason(message)
            if root in alert.roots and is_same_reason and days <= alert.days:
                return True
        return False

    def _follow_up(self, alert: Alert, message: Message) -> None:
        if not self._story.on_call:
            raise Broken(NO_NEWS, f"alert {message} is followed up without `on: stale`")
        if not alert.days:
            if alert.is_stale and self._has_merged_roots():  # it has taken over the days of a root that prime forgot
                return
            raise Broken(NO_NEWS, f"alert {message} is followed up after its last fix")
        if message.command != alert.last.command:
            return
        if not self._has_progressed(alert):
            raise Broken(NO_NEWS, f"alert {message} is repeated, although none of its days was rerun or dismissed")
        others = (one for one in self._alerts_in(message.namespace) if one.is_stale and not self._has_progressed(one))
        covered = {day for other in others if not other.blockers for day in self._announced(other)}
        if alert.is_stale and alert.days <= covered:
            raise Broken(NO_NEWS, f"alert {message} is repeated, although an unused command covers its days")

    def _announced(self, alert: Alert) -> set[Day]:
        """Return an alert's named days, without those that may be stale but lie outside its last message's dates."""
        dates = _DATE.findall(alert.last.why)
        if not dates:
            return alert.named
        dated = {day for day in alert.named if self._days.jobs[day.job].has_days}
        return alert.named - {day for day in dated if not dates[0] <= date_of(day.number) <= dates[-1]}

    def _has_progressed(self, alert: Alert) -> bool:
        """Return whether one of an alert's days was fixed, dismissed, unblocked or rerun since its last message.

        A failed retry does not count, nor does rerunning a shared report while the alert's load is still wrong.
        """
        days = self._days
        if alert.named - alert.days or alert.named & days.closed or alert.blockers - self._missing:
            return True
        if days.idle_run_at > alert.last.at:
            return True
        if any(days.is_running(one) or one in days.promised for one in alert.blockers):
            return True  # a repair waits for an input that another one runs
        if any(days[one].ran_at > alert.last.at for one in alert.stale_builds):
            return True  # a repair leaves out the readers of a stale rebuild
        rerun = (day for day in alert.days if days[day].ran_at > alert.last.at and not days.has_failed(day))
        return any(days.upstream(day).isdisjoint(alert.named) for day in rerun)

    # Bounded silence

    def _check_silence(self, until: float) -> None:
        unreported = [day for day in {*self._days.missing, *self._days.changes} if self._needs_message(day)]
        self._silences = {day: self._silences.get(day) or _Silence(self._now, self._now) for day in sorted(unreported)}
        for day, silence in self._silences.items():
            if day in self._days.promised:
                silence.since = max(silence.since, min(until, self._days.busy_until))
            silence.since = max(silence.since, self._days.down_until)
            waits = max(self._grouped_until(day), self._delayed_until(day, silence))
            silence.excused_until = max(silence.excused_until, silence.since, min(until, waits))
            if until > silence.excused_until + DELAY:
                what = f"is {self._days.missing.get(day, STALE)} at {time_of(silence.excused_until)}"
                raise Broken(SILENCE, f"{day} {what}, but no open alert covers it")

    def _needs_message(self, day: Day) -> bool:
        """Return whether a day is wrong, is not running, and belongs to no open alert."""
        days = self._days
        job = days.jobs[day.job]
        is_subscribed = self._story.on_call or day in days.missing
        if not is_subscribed or days.is_running(day) or not days.is_wrong(day):
            return False
        alerts = self._alerts_in(job.namespace)
        upstream = days.prerequisites(day) & self._missing
        if days.has_failed(day):
            alerts = [alert for alert in alerts if not alert.is_stale]
        else:
            upstream |= days.upstream(day)
        if any(day in alert.days or upstream & alert.days for alert in alerts):
            return False
        if days.missing.get(day) == ABSENT and days.has_upstream_work(day):  # it is only late
            return False
        return not any(days.is_wrong(one) and days.jobs[one.job].namespace == job.namespace for one in upstream)

    def _grouped_until(self, day: Day) -> float:
        """Return how long the open alerts with the same cause may delay the next one."""
        alerts = self._alerts_in(self._days.jobs[day.job].namespace)
        if day in self._days.missing:
            similar = [one for one in alerts if not one.is_stale and self._cause(day) in map(self._cause, one.days)]
        else:
            similar = [one for one in alerts if one.is_stale and self._story.channel == "slack"]
        if not similar:
            return -inf
        return max(alert.last.at for alert in similar) + min(INTERVAL * 2.0 ** (len(similar) - 1), PATIENCE)

    def _delayed_until(self, day: Day, silence: _Silence) -> float:
        """Return how long upstream or scheduled work may delay the message about a stale day."""
        days = self._days
        if day in days.missing:
            return -inf
        job = days.jobs[day.job]
        is_rebuilt_soon = job.kind == "build" and (job.at - self._now) % DAY <= PATIENCE
        ahead = days.work_ahead(day)
        if ahead - days.promised and (job.lookback or job.on_stale == "run"):
            return inf  # it may be queued in an automatic repair, whose plan the user never sees
        is_planned_upstream = not days.promised.isdisjoint(days.prerequisites(day))
        if is_rebuilt_soon or is_planned_upstream or days.has_upstream_work(day) or ahead - days.promised:
            return silence.since + PATIENCE
        return silence.since + POSTPONEMENT if ahead else -inf

    # Commands work

    def _check_command(self, message: Message) -> None:
        """Check the result of a message's command, which the user ran after all faults had ended."""
        days = self._days
        named = self._named[message]
        if message.kind == STALE:
            named = named - self._missing - days.missing_at_command
        else:  # no follow-up replaces a command whose days have moved to another alert
            others = (one for one in self._alerts_in(message.namespace) if one.first.key != message.key)
            named = named.difference(*(other.days for other in others if not other.is_stale))
        untouched = {day for day in named if days.is_wrong(day) and days[day].ran_at < message.at}
        if message.kind in _OF_EVENTS and untouched != named:  # the command retries one event
            return
        if message.kind == STALE and all(days.jobs[root].compares for root in message.roots):
            # An unchanged reload is not to blame for a day that another job has made stale.
            untouched = {day for day in untouched if self._stale.get(day, set()).issubset(message.roots)}
        for day in sorted(untouched):
            was_blocked = days.prerequisites(day) & (days.missing_at_command - named)
            if not (was_blocked or self._blockers([day])) and days.upstream(day).isdisjoint(self._stale):
                raise Broken(ADVICE, f"the command of alert {message} leaves {day} wrong")

    # One resolution

    def _resolve(self, alert: Alert, message: Message) -> None:
        others = [one.days for one in self._alerts_in(message.namespace)]
        for day in sorted(alert.days.difference(*others)):
            if self._keeps_open(day, alert):
                raise Broken(RESOLUTION, f"alert {message} is resolved while {day} is still wrong")
        disturbed_at = self._days.disturbed_at
        if not alert.may_pass and disturbed_at < alert.first.at and message.at < disturbed_at + PATIENCE:
            raise Broken(NO_NEWS, f"alert {alert.first} was about days that prime was already fixing")

    def _keeps_open(self, day: Day, alert: Alert) -> bool:
        """Return whether one of an alert's days is certainly wrong, and certainly belongs to it."""
        days = self._days
        if not days.is_wrong(day) or days.jobs[day.job].namespace != alert.first.namespace:
            return False
        if self._is_blocked(day):
            return False
        if day not in alert.named and days.missing.get(day) == ABSENT and days.is_running(day):  # it was only late
            return False
        if not alert.is_stale and day not in days.missing:  # a rebuild has closed it, and it needs a `stale` alert
            return False
        return not (alert.is_stale and (days.is_overtaken(day) or self._awaits_failed_items(day, alert)))

    def _awaits_failed_items(self, day: Day, alert: Alert) -> bool:
        """Return whether a day that an alert never named has a half-written input, which a `problem` alert covers.

        The items of a task make its readers stale only once all of them have succeeded.
        """
        reported = (other.days for other in self._alerts_in(alert.first.namespace) if not other.is_stale)
        inputs = self._days.upstream(day) & set().union(*reported)
        return day not in alert.named and any(map(self._days.is_half_written, inputs))

    def _check_lingering(self, until: float) -> None:
        for alert in self._alerts.values():
            if until > max(alert.fixed_at, self._days.down_until) + DELAY:
                raise Broken(RESOLUTION, f"alert {alert.first} was fixed at {time_of(alert.fixed_at)}, but stays open")


def _failure_in(text: str) -> str:
    match = _FAILURE.search(text)
    return match[0] if match else ""


def _names_ticks(command: str) -> bool:
    """Return whether a command names single days. The dismissed ticks of a job without days are named by time."""
    return "--include" in command or command.startswith("prime repair --tick")


def _reason(message: Message) -> tuple[str, str]:
    """Return what two alerts about one job must differ in."""
    return message.kind, message.why if message.event == "problem" else ""

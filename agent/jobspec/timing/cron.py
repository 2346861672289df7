"""The schedule of a job: five-field cron, macros such as `@daily`, and `@every 1h30m`, in any time zone.

The fields are matched against the wall clock of the job's location. When that clock changes, Airflow's behaviour
applies:

- a local time that does not exist moves forward by the skipped time; if another tick is there already, only one fires;
- a fixed time that occurs twice fires on its second pass;
- an hourly schedule follows elapsed time: no hour is skipped, and none is late, when the clock is set back.

The ticks of a schedule are thus one fixed set of instants. `next`, `prev` and `is_tick` look into that set, whatever
time they start from. Between two changes of the clock (a `_Span`) the wall clock runs evenly, so the search goes span
by span. Only the first tick of a span may come from the clock before it (`_CronRule._carried`). Within a span, ticks
are looked up in tables of days and times (`agent.jobspec.timing.cron_fields`), and counted by the same tables.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from agent.jobspec.timing import duration, time_lists
from agent.jobspec.timing.cron_fields import Fields, read_fields
from agent.jobspec.timing.cron_sets import EXCEPT, ExceptRule, ListRule, Rule, UnionRule, split
from agent.jobspec.timing.cron_sets import NoTick as NoTick

_RESOLUTION = timedelta(microseconds=1)  # the resolution of datetime: turns "at or after" into "after"
_ONE_HOUR = timedelta(hours=1)
_ONE_DAY = timedelta(days=1)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# leaves room for the zone's offset within the years of datetime
_YEAR_MIN = 2
_YEAR_MAX = 9998
_EXPRESSION_MAX = 512  # characters
_NAME_MAX = 64  # characters of a location that a message quotes

_MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@quarterly": "0 0 1 1,4,7,10 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_ONCE = "@once"


@dataclass(frozen=True, slots=True)
class Schedule:
    """The ticks of a job; made by `parse`.

    Attributes:
        expression: the text that the user wrote.
        location: the IANA name of the zone whose wall clock counts.
        rule: finds the ticks.
    """

    expression: str
    location: str
    rule: Rule

    def next(self, after: datetime) -> datetime:
        """Return the first tick later than `after` (aware), in UTC.

        Raises:
            ValueError: `after` has no zone, or there is no tick before the year 9998.
            NoTick: `@once` or a list has no later tick.
        """
        return self.rule.next(_instant(after))

    def prev(self, before: datetime) -> datetime:
        """Return the last tick earlier than `before` (aware), in UTC.

        Raises:
            ValueError: `before` has no zone, or there is no tick since the year 2.
            NoTick: `@once` or a list has no earlier tick.
        """
        return self.rule.prev(_instant(before))

    def count(self, first: datetime, last: datetime) -> int:
        """Return the number of ticks from `first` to `last`, both aware and inclusive.

        This does not visit each tick, so it is fast for long periods as well.

        Raises:
            ValueError: a time has no zone, or is not in the years 2 to 9998.
        """
        low = _instant(first)
        high = _instant(last)
        return self.rule.count(low, high) if low <= high else 0

    @property
    def is_once(self) -> bool:
        """Whether the schedule has a single tick."""
        return self.expression.lower() == _ONCE

    def is_tick(self, t: datetime) -> bool:
        """Return whether the schedule has a tick exactly at `t` (aware)."""
        at = _instant(t)
        try:
            return self.rule.next(at - _RESOLUTION) == at
        except NoTick:
            return False

    def iter(self, after: datetime) -> Iterator[datetime]:
        """Yield the ticks later than `after` (aware), in order. Only `@once` and lists end, with NoTick."""
        while True:
            after = self.next(after)
            yield after


def parse(expr: str, *, location: str = "UTC", start: datetime | None = None) -> Schedule:
    """Parse the interval of a schedule.

    Args:
        expr: five cron fields (minute, hour, day of month, month, day of week), a macro such as `@daily`, `@once`, or
            `@every` with a duration. Names (JAN, MON), 7 for Sunday, `L` (last day of the month), `15W` (weekday
            nearest to the 15th), `LW` (last weekday of the month), `MON#2` (second Monday), `L5` (last Friday) and
            ranges over the end (`22-2`) are understood. If both day fields are given, a day needs to match only one.
            Several of these can be joined, and days left out (`agent.jobspec.timing.cron_sets`).
            It can also be a list of times (`agent.jobspec.timing.time_lists`).
        location: an IANA zone; empty means UTC.
        start: the time from which `@every` counts, in both directions, and the tick of `@once`: aware, or naive on the
            location's wall clock. None = the epoch. Cron fields ignore it.

    Raises:
        ValueError: the text or the location is not valid. The message names the field, its text and what is expected.
    """
    zone = load_location(location)
    text = expr.strip()
    if time_lists.is_list(text):
        begin = _start(start, zone)
        return Schedule(text, zone.key, ListRule((begin, *(at for at in time_lists.list_of(text).times if at > begin))))
    if ";" not in text and EXCEPT not in text:
        return Schedule(text, zone.key, _rule(text, zone, start))
    parts, days = split(text)
    rules = tuple(_rule(part, zone, start) for part in parts)
    if any(part.lower() == _ONCE for part in parts):
        raise ValueError(f'cron "{_ONCE}" cannot be combined with other expressions or `except`')
    rule = rules[0] if len(rules) == 1 else UnionRule(rules, zone)
    return Schedule(text, zone.key, ExceptRule(rule, days, zone) if days else rule)


def _rule(text: str, zone: ZoneInfo, start: datetime | None) -> Rule:
    """Parse one interval."""
    if len(text) > _EXPRESSION_MAX:
        raise ValueError(f"cron expression of {len(text)} characters: expected at most {_EXPRESSION_MAX}")
    words = text.split()
    if words and words[0].lower() == "@every":
        return _every(text, words[1:], zone, start)
    if text.lower() == _ONCE:
        return ListRule((_start(start, zone),), _ONCE)
    if text.lower() not in _MACROS and text.startswith("@"):
        known = ", ".join([*_MACROS, _ONCE])
        raise ValueError(f'cron "{text}" is not a known macro: expected one of {known} or "@every 1h30m"')
    return _CronRule(fields_of(text), zone.key)


def fields_of(text: str) -> Fields:
    """Return the fields of one cron expression, or of a macro such as `@daily`. Raises ValueError."""
    return read_fields(_MACROS.get(text.lower(), text))


@lru_cache(maxsize=1024)
def load_location(name: str) -> ZoneInfo:
    """Return a time zone by its IANA name; empty means UTC.

    Raises:
        ValueError: there is no such zone, or the name means "the zone of this host", which may differ between agents.
    """
    expected = 'expected an IANA name such as "Asia/Jakarta"'
    if name.lower() in {"local", "localtime"}:
        raise ValueError(f'location "{name[:_NAME_MAX]}" depends on the host: {expected}')
    try:
        return ZoneInfo(name or "UTC")
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:  # OSError: the name of a folder, such as "America"
        raise ValueError(f'location "{name[:_NAME_MAX]}" is not a time zone: {expected}') from error


def _instant(t: datetime) -> datetime:
    """Return an aware time in UTC, as the rules need it."""
    if t.tzinfo is None:
        raise ValueError(f"time {t.isoformat()} has no time zone: expected an aware datetime")
    if not _YEAR_MIN <= t.year <= _YEAR_MAX:
        raise _out_of_range(t)
    return t if t.tzinfo is UTC else t.astimezone(UTC)


def _out_of_range(t: datetime) -> ValueError:
    return ValueError(f"no tick around {t.isoformat()}: expected a time in the years {_YEAR_MIN} to {_YEAR_MAX}")


# --- @every


@dataclass(frozen=True, slots=True)
class _EveryRule:
    """Ticks at `anchor` and every `period` before and after it."""

    anchor: datetime
    period: timedelta

    def next(self, after: datetime) -> datetime:
        return self._at((after - self.anchor) // self.period + 1)

    def prev(self, before: datetime) -> datetime:
        return self._at(-((self.anchor - before) // self.period) - 1)

    def count(self, first: datetime, last: datetime) -> int:
        return (last - self.anchor) // self.period + (self.anchor - first) // self.period + 1

    def _at(self, count: int) -> datetime:
        try:
            return self.anchor + count * self.period
        except OverflowError as error:
            raise ValueError(f"tick {count} of @every {duration.format(self.period)} is out of range") from error


def _every(text: str, words: list[str], zone: ZoneInfo, start: datetime | None) -> _EveryRule:
    if not words:
        raise ValueError(f'cron "{text}": expected one duration, such as "@every 1h30m"')
    period = duration.parse(" ".join(words))
    if period < timedelta(seconds=1) or period.microseconds:
        raise ValueError(f'cron "{text}": expected whole seconds, at least 1s')
    return _EveryRule(_start(start, zone), period)


def _start(start: datetime | None, zone: ZoneInfo) -> datetime:
    if start is None:
        return _EPOCH
    return _instant(start if start.tzinfo else start.replace(tzinfo=zone))


# --- cron fields in a zone


@dataclass(frozen=True, slots=True)
class _Span:
    """A period in which a zone's offset stays the same. Each year (UTC) also begins a new span.

    Attributes:
        start, end: its instants, [start, end).
        offset: local time - UTC.
        before: the offset just before `start`.
        settled: from this instant on, no tick comes from the clock before the span.
        repeated: from this instant on, the wall clock shows times that it shows again after `end`.
    """

    start: datetime
    end: datetime
    offset: timedelta
    before: timedelta
    settled: datetime
    repeated: datetime


@dataclass(frozen=True, slots=True)
class _CronRule:
    """The ticks of `fields` on the wall clock of `zone` (an IANA name)."""

    fields: Fields
    zone: str

    def next(self, after: datetime) -> datetime:
        span = _span_at(self.zone, after)
        carried = self._carried(span) if after < span.settled else None
        if carried is not None and carried > after:
            return carried
        low = after + _RESOLUTION
        while True:
            found = self.fields.first(low + span.offset, self._end(span) + span.offset)
            if found is not None:
                return found - span.offset
            span = _span_at(self.zone, span.end)
            carried = self._carried(span)
            if carried is not None:
                return carried
            low = span.start

    def prev(self, before: datetime) -> datetime:
        span = _span_at(self.zone, before - _RESOLUTION)
        high = min(before, self._end(span))
        while True:
            found = self.fields.last(span.start + span.offset, high + span.offset)
            at = None if found is None else found - span.offset
            if at is None or at < span.settled:
                carried = self._carried(span)
                if carried is not None and (at is None or at <= carried):
                    at = carried if carried < before else None
            if at is not None:
                return at
            span = _span_at(self.zone, span.start - _RESOLUTION)
            high = self._end(span)

    def count(self, first: datetime, last: datetime) -> int:
        found = 0
        at = first
        while at <= last:
            span = _span_at(self.zone, at)
            carried = self._carried(span)
            low = at
            high = min(last + _RESOLUTION, self._end(span))
            if carried is not None:
                found += first <= carried <= last
                low = max(at, carried + _RESOLUTION)
            if low < high:
                found += self.fields.count(low + span.offset, high + span.offset)
            at = span.end
        return found

    def _end(self, span: _Span) -> datetime:
        """Return the end of the span's own ticks. A fixed time that occurs twice waits for its second pass."""
        return span.end if self.fields.every_hour else span.repeated

    def _carried(self, span: _Span) -> datetime | None:
        """Return the tick in `span` that still comes from the clock before it, or None.

        It is the first tick that the old clock would have shown after the change. It counts if it is in the skipped
        hour, and thus moves forward. In an hourly schedule it also counts if it follows the last tick before the change
        within an hour of elapsed time. Times that the new clock shows up to then are not ticks.
        """
        if span.settled == span.start:
            return None
        skipped = span.offset - span.before
        reach = max(skipped, _ONE_HOUR if self.fields.every_hour else skipped)
        change = span.start + span.before
        found = self.fields.first(change, change + reach)
        if found is None:
            return None
        if found >= change + skipped and self.fields.last(found - _ONE_HOUR, change) is None:
            return None
        return found - span.before


def clock_changes(zone: str, begin: datetime, end: datetime) -> list[datetime]:
    """Return the times from one to another (UTC) at which the offset of a zone changes. Raises ValueError."""
    spans = (span for year in range(begin.year, end.year + 1) for span in _spans(zone, year))
    return [span.start for span in spans if span.offset != span.before and begin <= span.start <= end]


def _span_at(zone: str, at: datetime) -> _Span:
    spans = iter(_spans(zone, at.year))
    span = next(spans)
    while at >= span.end:
        span = next(spans)
    return span


@lru_cache(maxsize=4096)
def _spans(zone: str, year: int) -> tuple[_Span, ...]:
    """Return a year (UTC), cut at the changes of a zone's offset.

    The offset is compared day by day, since no zone changes twice in a day. Bisection finds each change to the second.
    The effects of a change are searched for within its year: no zone has needed more since 1995.
    """
    start = datetime(year, 1, 1, tzinfo=UTC)
    if not _YEAR_MIN <= year <= _YEAR_MAX:
        raise _out_of_range(start)
    end = datetime(year + 1, 1, 1, tzinfo=UTC)
    info = load_location(zone)

    def offset_at(at: datetime) -> timedelta:
        return at.astimezone(info).utcoffset() or timedelta(0)

    edges = [start]
    offsets = [offset_at(start)]
    for number in range((end - start).days):
        day = start + number * _ONE_DAY
        low, high = -1, 86_399  # the last second of the day before, and of this one
        if offset_at(day + timedelta(seconds=high)) == offsets[-1]:
            continue
        while high - low > 1:
            middle = (low + high) // 2
            changed = offset_at(day + timedelta(seconds=middle)) != offsets[-1]
            low, high = (low, middle) if changed else (middle, high)
        edges.append(day + timedelta(seconds=high))
        offsets.append(offset_at(edges[-1]))
    offsets = [offset_at(start - timedelta(seconds=1)), *offsets, offset_at(end)]
    return tuple(map(_span, edges, [*edges[1:], end], offsets, offsets[1:], offsets[2:], strict=False))


def _span(start: datetime, end: datetime, before: timedelta, offset: timedelta, after: timedelta) -> _Span:
    settled = start if offset == before else start + max(offset - before, _ONE_HOUR)
    return _Span(start, end, offset, before, settled, repeated=min(end, end - (offset - after)))

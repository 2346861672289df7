"""The SLAs of a run and its instances, after which a notification is due: `(run, place in run.wants) -> deadline`.

The time of a run counts from its acceptance or its later start time, whatever it waits for. That of an instance counts
from its first start since the last clear, so it includes retries and items. A deadline that counts from the run's tick
is fixed when the run is accepted. Nothing here changes a row.
"""

from __future__ import annotations

from collections.abc import Iterator

from agent.runtable.rows.model import Run
from agent.runtable.rows.notification_rows import NotificationRule


def deadlines(run: Run) -> Iterator[tuple[int, int]]:
    """Yield (due_ms, place in run.wants) of every SLA that is still open."""
    for number, rule in enumerate(run.wants):
        due_ms = _due_ms(run, number)
        if due_ms is not None and (not rule.instance or not _ended(run, rule.instance)):
            yield due_ms, number


def missed(run: Run, now_ms: int) -> list[int]:
    """Return the places in run.wants of SLAs that are missed now.

    What has ended is judged by the time of its end, however late that became known.
    """
    return [number for number in range(len(run.wants)) if _is_late(run, number, now_ms)]


def durations(run: Run) -> list[int | None]:
    """Return when the SLAs end that count from a start, for the run and its unfinished instances. Also missed ones."""
    rules = (rule for rule in run.wants if rule.within_ms is not None and not _ended(run, rule.instance))
    return [_end_ms(run, rule) for rule in rules]


def _is_late(run: Run, number: int, now_ms: int) -> bool:
    due_ms = _due_ms(run, number)
    if due_ms is None:
        return False
    ended_ms = _ended(run, run.wants[number].instance)
    return due_ms <= (now_ms if ended_ms is None else ended_ms - 1)


def _due_ms(run: Run, number: int) -> int | None:
    return None if number in run.missed else _end_ms(run, run.wants[number])


def _end_ms(run: Run, rule: NotificationRule) -> int | None:
    if rule.within_ms is None:
        return rule.due_ms
    if not rule.instance:
        return run.due_since_ms + rule.within_ms
    instance = run.instance(rule.instance)
    if instance is None:
        return None
    if instance.items_began_ms is not None:
        return instance.items_began_ms + rule.within_ms
    starts = [attempt.started_at_ms for attempt in instance.current if attempt.started_at_ms is not None]
    return min(starts) + rule.within_ms if starts else None


def _ended(run: Run, name: str) -> int | None:
    """Return when the work of an instance ended; None = it has not, or `name` is "" for the run itself."""
    instance = run.instance(name)
    if instance is None or not instance.final or instance.last is None:
        return None
    lasts = (one.last for one in (instance, *(run.items_of(instance) if instance.items_began_ms is not None else ())))
    return max((last.finished_at_ms for last in lasts if last and last.finished_at_ms is not None), default=None)

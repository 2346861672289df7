"""The runs of a timetable that no interval of prime expresses. They become `schedule.times`."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Any, Final

from prime._dag_contract import TIMES_MAX

from .version3 import of_scheduler

CALLS_MAX: Final = 20_000  # also for the runs before last year, which are not kept (P12)


def listed(timetable: Any, start: datetime | None, end: datetime | None, *, catchup: bool) -> dict[str, Any]:
    """Return the fields of `Listed` in `agent/project/airflow/facts.py`."""
    try:
        return _Listing(of_scheduler(timetable), start, end).facts(catchup=catchup)
    except Exception as error:  # of the project's code; only this DAG is refused
        return {"error": f"{type(error).__name__}: {error}"}


class _Listing:
    """A timetable between the dates of its DAG."""

    def __init__(self, timetable: Any, start: datetime | None, end: datetime | None) -> None:
        import pendulum

        self._timetable = timetable
        self._now = datetime.now(timezone.utc)
        self._start, self._end = (at and pendulum.instance(at) for at in (start, end))

    def facts(self, *, catchup: bool) -> dict[str, Any]:
        runs = list[Any]()
        final = True
        year = self._now.year
        for run in self._runs():
            has_next = bool(runs) and runs[-1].run_after.year > year  # or a new apply could not end the warning
            if len(runs) == TIMES_MAX or (has_next and run.run_after.year > year + 2):
                final = False
                break
            if runs and not catchup and runs[-1].run_after.year < year - 1:
                runs.clear()
            runs.append(run)
        return {
            "runs": [[_seconds(at) for at in (run.run_after, *run.data_interval)] for run in filter(self._works, runs)],
            "final": final,
            "is_too_long": not final and len(runs) == TIMES_MAX and (runs[-1].run_after - self._now).days < 365,
            "stray": None if catchup else self._stray(runs),
        }

    def _works(self, run: Any) -> bool:
        """Return whether a run has tasks. Airflow creates none if its logical date is before the start_date."""
        return self._start is None or run.data_interval.start >= self._start

    def _next(self, last: Any, *, catchup: bool) -> Any:
        from airflow.timetables.base import TimeRestriction

        restriction = TimeRestriction(self._start, self._end, catchup)
        interval = None if last is None else last.data_interval
        return self._timetable.next_dagrun_info(last_automated_data_interval=interval, restriction=restriction)

    def _runs(self) -> Iterator[Any]:
        last = None
        for _ in range(CALLS_MAX):
            if (run := self._next(last, catchup=True)) is None:
                return
            if last is not None and run.run_after <= last.run_after:
                raise ValueError(f"the run after that of {last.run_after} is at {run.run_after}, and must be later")
            yield (last := run)
        raise ValueError(f"it has more than {CALLS_MAX:,} runs since the start_date")

    def _stray(self, runs: list[Any]) -> int | None:
        """Return the next run without catchup, of a new DAG or of one that has run so far, if the list lacks it."""
        times = [_seconds(run.run_after) for run in runs]
        for last in (None, *[run for run in runs if run.run_after <= self._now][-1:]):
            if (run := self._next(last, catchup=False)) is not None and _seconds(run.run_after) not in times:
                return _seconds(run.run_after)
        return None


def _seconds(at: datetime) -> int:
    return int(at.timestamp())

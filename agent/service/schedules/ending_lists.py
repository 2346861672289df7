"""The schedules whose list of times ends soon or has ended. Their jobs would stop without a missing tick."""

from __future__ import annotations

from datetime import datetime
from functools import lru_cache
from typing import Final

import msgspec

from agent.jobspec.ticks import schedule_dates
from agent.jobspec.timing import time_lists
from agent.leader.schedules.due_ticks import MEMO_MAX, spec_of
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.table import Table
from agent.util.pacing import Steps
from agent.util.timestamps import milliseconds, moment, timestamp

NOTICE_MS: Final = 60 * 86_400_000
_OF_A_LIST: Final = "add later times and apply the job, or set schedule.final to true"
_OF_A_DAG: Final = "apply the DAG again to extend its timetable"


class EndingScheduleView(msgspec.Struct, frozen=True, kw_only=True):
    """A job whose `schedule.times` ends within 60 days or has ended, and is not final. `why`, `advice`: in words."""

    project: str
    namespace: str
    job: str
    last: datetime
    ended: bool
    why: str
    advice: str


def ending_lists(table: Table, now_ms: int) -> Steps[dict[str, EndingScheduleView]]:
    """Return those of all enabled schedules by `project/job`, the earliest end first."""
    rows = table.rows
    found = {}
    for key, row in [each for each in rows.schedules.items() if time_lists.is_list(each[1].terms.timetable.interval)]:
        yield
        project, _, name = key.partition("/")
        job = rows.jobs.get(project, {}).get(name)
        last_ms = open_end_ms(row.terms.timetable)
        if job is None or row.off is not None:
            continue
        if last_ms is not None and last_ms - NOTICE_MS <= now_ms:
            found[key] = EndingScheduleView(
                project=project,
                namespace=job.namespace,
                job=name,
                last=moment(last_ms),
                ended=last_ms <= now_ms,
                why=f"its schedule.times {'ended' if last_ms <= now_ms else 'ends'} at {timestamp(last_ms)}",
                advice=_OF_A_DAG if key in rows.dags else _OF_A_LIST,
            )
    return dict(sorted(found.items(), key=lambda each: (each[1].last, each[0])))


@lru_cache(maxsize=MEMO_MAX)
def open_end_ms(timetable: Timetable) -> int | None:
    """Return the last time of a list. None: it is final, or reaches the end_date."""
    listed = time_lists.list_of(timetable.interval)
    try:
        end = schedule_dates(spec_of(timetable))[1]
    except ValueError:  # this host does not know the time zone, which the status of the schedule reports
        end = None
    return None if listed.final or (end is not None and end <= listed.times[-1]) else milliseconds(listed.times[-1])

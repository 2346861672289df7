import pendulum
from airflow.plugins_manager import AirflowPlugin
from airflow.timetables.base import DagRunInfo, DataInterval, Timetable


class Workdays(Timetable):
    """Each workday in Berlin, at 08:30 of the next day."""

    def infer_manual_data_interval(self, *, run_after):
        day = run_after.in_timezone("Europe/Berlin").start_of("day").subtract(days=1)
        day = day.subtract(days=max(0, day.weekday() - 4))
        return DataInterval(day, day.add(days=1))

    def next_dagrun_info(self, *, last_automated_data_interval, restriction):
        last = last_automated_data_interval
        day = pendulum.instance(last.end if last else restriction.earliest).in_timezone("Europe/Berlin")
        day = day.add(days=7 - day.weekday()) if day.weekday() > 4 else day
        if restriction.latest and day > restriction.latest:
            return None
        return DagRunInfo.interval(day, day.add(days=1))._replace(run_after=day.add(days=1).at(8, 30))


class Calendars(AirflowPlugin):
    name = "calendars"
    timetables = (Workdays,)

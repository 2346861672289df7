import airflow
import pendulum
from calendars import Workdays
from dateutil.relativedelta import relativedelta
from shared import DAG, CronTriggerTimetable, mark, task

if airflow.__version__.startswith("2."):
    from airflow.timetables.events import EventsTimetable
    from airflow.timetables.interval import DeltaDataIntervalTimetable
else:
    from airflow.sdk import DeltaDataIntervalTimetable, EventsTimetable


def at(month, day):
    return pendulum.datetime(2026, month, day, tz="Europe/Berlin")


for name, schedule, start, end in (
    ("workdays", Workdays(), at(3, 27), at(3, 31)),
    ("matches", EventsTimetable([at(5, 2), at(3, 4), at(1, 1)]), at(2, 1), None),
    ("months", DeltaDataIntervalTimetable(relativedelta(months=1)), at(2, 1), at(3, 15)),
    ("fifths", CronTriggerTimetable("0 1 5 * *", timezone="UTC", interval=relativedelta(months=1)), at(2, 1), at(3, 9)),
):
    with DAG(name, schedule=schedule, start_date=start, end_date=end, catchup=True, max_active_runs=1):

        @task
        def dates(dag, logical_date, data_interval_start, data_interval_end, prev_data_interval_end_success):
            times = (logical_date, data_interval_start, data_interval_end, prev_data_interval_end_success)
            mark(dag.dag_id, " ".join(one.in_timezone("UTC").format("MM-DDTHH") for one in times if one))

        dates()

"""What the DAGs import: the same names for Airflow 2 and 3, and a way to leave evidence."""

import json
import os

import airflow

if airflow.__version__.startswith("2."):
    from airflow import DAG
    from airflow.datasets import Dataset as Asset
    from airflow.decorators import task, task_group
    from airflow.exceptions import AirflowFailException, AirflowSkipException
    from airflow.hooks.base import BaseHook
    from airflow.models import BaseOperator, Variable
    from airflow.timetables.interval import CronDataIntervalTimetable
    from airflow.timetables.trigger import CronTriggerTimetable

    STANDARD = "airflow"
else:
    from airflow.sdk import DAG, Asset, BaseHook, BaseOperator, Variable, task, task_group
    from airflow.sdk.definitions.timetables.interval import CronDataIntervalTimetable
    from airflow.sdk.definitions.timetables.trigger import CronTriggerTimetable
    from airflow.sdk.exceptions import AirflowFailException, AirflowSkipException

    STANDARD = "airflow.providers.standard"


def standard(name):
    """Return one of Airflow's standard operators, such as `operators.bash.BashOperator`."""
    module, _, attribute = name.rpartition(".")
    return getattr(__import__(f"{STANDARD}.{module}", fromlist=[attribute]), attribute)


def empty(task_id, **options):
    return standard("operators.empty.EmptyOperator")(task_id=task_id, **options)


def mark(name, value=True):
    """Append a value to a file, and return how many lines that has."""
    with open(os.path.join(Variable.get("marks"), name), "a+") as file:
        file.write(json.dumps(value, default=str) + "\n")
        file.seek(0)
        return len(file.readlines())


def marks(name, value=lambda context: True):
    """Return a callback that marks."""
    return lambda context: mark(name, value(context))

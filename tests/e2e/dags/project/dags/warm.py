"""A DAG for Airflow whose tasks write down what their processes are like."""

import os
import random
import signal
import sys
import traceback

import airflow
from shared import DAG, mark, task


def facts():
    import prime._task  # tasks get this package

    links = [f"/proc/self/fd/{fd}" for fd in os.listdir("/proc/self/fd")]
    return {
        "same": {
            "variables": dict(os.environ),
            "path": sys.path,
            "folder": os.getcwd(),
            "arguments": sys.argv,
            "handlers": {number.name: str(signal.getsignal(number)).partition(" at ")[0] for number in signal.Signals},
            "files": sorted(os.readlink(link).partition(":")[0] for link in links if os.path.lexists(link)),
            "settings": [airflow.settings.AIRFLOW_HOME, airflow.settings.DAGS_FOLDER],
            "touched": hasattr(airflow, "touched"),
        },
        "started_in": traceback.extract_stack()[1].filename.partition("/in/")[0],
        "session": os.getsid(0),
        "random": random.random(),
    }


with DAG("warm", schedule=None):

    @task
    def look():
        mark("warm", facts())
        airflow.touched = True

    look() >> look()

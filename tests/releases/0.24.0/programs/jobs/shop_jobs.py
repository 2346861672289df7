"""State, an approval, warm starts, the working folder, a stop and a skip."""

import json
import os
import random
import signal
from pathlib import Path

import prime


@prime.job(state={"last": 0}, retries=1, retry_delay=0)
def pages(state: prime.State, run):
    state["last"] += 1
    if run.attempt == 1:
        try:
            signal.raise_signal(signal.SIGTERM)
        finally:
            print("wrote finally of page", state["last"])
    print("wrote page", state["last"])


def rows():
    return {"count": 122}


@prime.job(steps=[rows], approval={"text": "Publish {{ .tasks.rows.outputs.count }} rows?"})
def publish(rows):
    print("wrote published", rows)


@prime.job(for_each={"values": [1, 2, 3], "at_once": 1})
def dice(item):
    print("wrote left by others", item, hasattr(json, "left"), "LEFT" in os.environ)
    json.left = item
    os.environ["LEFT"] = "1"
    return random.random()


@prime.job(steps=[rows])
def rates():
    raise prime.Skip


@prime.job(needs=[rates])
def prices():
    print("wrote prices")


@prime.job(needs=[pages, dice], dependencies=[{"job": "prices", "trigger_rule": "none_failed"}])
def report(dice):
    print("wrote different numbers", len(set(dice)))
    print("wrote folder", Path.cwd().samefile(Path(os.environ["JOB_DIR"], "in")))

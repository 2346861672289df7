"""The task of the Celery worker. BENCH_REDIS is the URL of the broker, which also keeps the results."""

from __future__ import annotations

import os
import subprocess

from celery import Celery

app = Celery("bench", broker=os.environ["BENCH_REDIS"], backend=os.environ["BENCH_REDIS"])
app.conf.task_acks_late = True  # a task is not lost with its worker
app.conf.broker_connection_retry_on_startup = True


@app.task
def run_command(command: str) -> int:
    """Run a command in a shell, as prime does, and return its exit code."""
    return subprocess.run(["/bin/sh", "-c", command], check=False).returncode

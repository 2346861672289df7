"""Prefect: a server with SQLite, and a flow. The argument says how the flow starts: deployment or call."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import datetime

from tests.bench.runs.drivers.order import Order, poll, request, seconds


def main() -> None:
    """Start the server and measure."""
    order = Order.given()
    api = f"http://127.0.0.1:{order.port}/api"
    os.environ.update(
        PREFECT_API_URL=api,
        PREFECT_CLIENT_SERVER_VERSION_CHECK_ENABLED="false",
        PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY="false",
        PREFECT_HOME=order.folder,
        PREFECT_LOGGING_LEVEL="WARNING",
        PREFECT_SERVER_ANALYTICS_ENABLED="false",
        PREFECT_SERVER_UI_ENABLED="false",
    )
    server = subprocess.Popen(["prefect", "server", "start", "--host", "127.0.0.1", "--port", str(order.port)])
    poll(lambda: request(f"{api}/health"), server)
    start = _deploy(api) if sys.argv[1] == "deployment" else _call

    def stored() -> int:
        count: int = request(f"{api}/task_runs/count", {"task_runs": {"state": {"type": {"any_": ["COMPLETED"]}}}})
        return count

    def run(name: str) -> float:
        expected = stored() + order.steps[name]
        took_s = start(name)
        poll(lambda: stored() == expected, server)  # the server stores steps later, which must not slow the next flow
        return took_s

    order.report(run)


def _call(name: str) -> float:
    from tests.bench.runs.drivers.prefect_flow import pipeline

    return seconds(lambda: pipeline(name))


def _deploy(api: str) -> Callable[[str], float]:
    """Start a runner. Returns a function that requests a pipeline, and returns the seconds until its end."""
    runner = subprocess.Popen(
        [sys.executable, "-c", "from tests.bench.runs.drivers.prefect_flow import serve; serve()"]
    )
    (deployment,) = poll(lambda: request(f"{api}/deployments/filter", {}), runner)

    def start(name: str) -> float:
        create, body = f"{api}/deployments/{deployment['id']}/create_flow_run", {"parameters": {"name": name}}
        begin_s, made = poll(lambda: (time.time(), request(create, body)), runner)
        ended = poll(lambda: (run := request(f"{api}/flow_runs/{made['id']}"))["end_time"] and run, runner)
        assert ended["state_type"] == "COMPLETED", ended
        return datetime.fromisoformat(ended["end_time"]).timestamp() - begin_s  # without the delay of polling

    return start


if __name__ == "__main__":
    main()

"""The flow of the Prefect driver. Importing it reads Prefect's settings from the environment."""

from __future__ import annotations

import prefect
from prefect.cache_policies import NO_CACHE
from prefect.task_runners import ThreadPoolTaskRunner
from prefect.types.entrypoint import EntrypointType

from tests.bench.runs.drivers.order import ROW, Order

ORDER = Order.given()


@prefect.task(cache_policy=NO_CACHE)
def step() -> None:
    """Run the process of a step."""
    ORDER.step()


@prefect.flow(task_runner=ThreadPoolTaskRunner(max_workers=ORDER.at_once))
def pipeline(name: str) -> None:
    """Run the steps of a pipeline."""
    if name == ROW:
        for _ in range(ORDER.steps[name]):
            step()
    else:
        for future in [step.submit() for _ in range(ORDER.steps[name])]:
            future.result()


def serve() -> None:
    """Run the requests for the deployment `bench`. By default a request waits up to 10 s for the runner."""
    prefect.serve(pipeline.to_deployment("bench", entrypoint_type=EntrypointType.MODULE_PATH), query_seconds=0.2)

"""The job of the `rate` section on Prefect. An automation starts its deployment for each event."""

import os

import prefect
from prefect.events import DeploymentEventTrigger
from prefect.types.entrypoint import EntrypointType


@prefect.flow
def load(key: str) -> None:
    with open(os.environ["BENCH_DONE"], "a") as file:  # noqa: PTH123 - the same code as prime's job
        print(key, file=file)


def serve(limit: int) -> None:
    """Run the deployment's flows, `limit` at a time. By default a run waits up to 10 s for the runner."""
    trigger = DeploymentEventTrigger(expect={"bench.message"}, parameters={"key": "{{ event.payload.key }}"})
    deployment = load.to_deployment("bench", triggers=[trigger], entrypoint_type=EntrypointType.MODULE_PATH)
    prefect.serve(deployment, limit=limit, query_seconds=1)

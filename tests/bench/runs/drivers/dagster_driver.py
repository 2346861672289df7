"""Dagster as a library, without daemon and run queue. The argument is the executor: in_process or multiprocess."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

import dagster

from tests.bench.runs.drivers.order import ROW, Order, seconds

MODULE: Final = "tests.bench.runs.drivers.dagster_driver"


@dagster.op(ins={"after": dagster.In(dagster.Nothing)}, out=dagster.Out(dagster.Nothing))
def step() -> None:
    """Run the process of a step. It has no output to store."""
    Order.given().step()


def pipeline(name: str) -> dagster.JobDefinition:
    """Return the job of a pipeline."""

    @dagster.job(name=name)
    def job() -> None:
        last = step()
        for _ in range(Order.given().steps[name] - 1):
            last = step(after=last) if name == ROW else step()

    return job


def main() -> None:
    """Measure."""
    order, executor = Order.given(), sys.argv[1]
    Path(order.folder, "dagster.yaml").write_text("telemetry: {enabled: false}\n")
    os.environ["DAGSTER_HOME"] = order.folder
    instance = dagster.DagsterInstance.get()
    instance.get_runs()  # imports the storage, which each step would otherwise import for itself
    loaded = [MODULE, *(name for name in sys.modules if name.startswith("dagster."))]
    forked = {"max_concurrent": order.at_once, "start_method": {"forkserver": {"preload_modules": loaded}}}
    config = {
        "execution": {"config": {executor: forked if executor == "multiprocess" else {}}},
        "loggers": {"console": {"config": {"log_level": "ERROR"}}},
    }

    def run(name: str) -> float:
        job = dagster.build_reconstructable_job(MODULE, "pipeline", (name,))
        job.get_definition()  # the others also load their definitions before the measurement
        return seconds(lambda: dagster.execute_job(job, instance, run_config=config, raise_on_error=True))

    order.report(run)


if __name__ == "__main__":
    main()

"""What many deferred tasks cost an agent: the time of another job, and memory."""

from __future__ import annotations

import statistics
import time
from dataclasses import dataclass
from typing import Final

from agent.client.client import path
from tests.bench.runs.system import memory_mib
from tests.e2e.agents import AgentProcess
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import PATIENCE_S
from tests.framework.waiting import until

SLOTS: Final = 8  # of an agent with two cores
RUNS: Final = 21
FILE: Final = """\
from remote import Remote
from shared import DAG  # of airflow

for name, count in (("one", 1), ("all", {count})):
    with DAG(name, schedule=None, max_active_tasks=count) as globals()[name + "_dag"]:
        [Remote(task_id=f"waits{{number}}", awaited="gate") for number in range(count)]
"""


@dataclass(frozen=True, kw_only=True)
class Figures:
    """The wall time of a short job on an idle agent and beside the deferred tasks, and the PSS of one such task."""

    idle_s: float
    beside_s: float
    cold_mib: float
    warm_mib: float


def short_job_s(agent: AgentProcess) -> float:
    """Return the median time from the request for a run to its end."""

    def run_s() -> float:
        begin_s = time.monotonic()
        assert agent.wait_final(agent.submit("short"))["state"] == "success"
        return time.monotonic() - begin_s

    return statistics.median(run_s() for _ in range(RUNS))


def defer(agent: AgentProcess, dag: str, **config: str) -> str:
    """Start a run, and return its id once all its tasks wait without a slot."""
    run_id = agent.client().post(path("projects", "moved", "jobs", dag, "runs"), {"config": config})["run"]["id"]

    def all_wait() -> bool:
        return all(one["attempts"] and one["attempts"][-1]["lends_slot"] for one in agent.run(run_id)["instances"])

    until(all_wait, f"the tasks of {dag} wait", PATIENCE_S, every_s=1.0)
    return run_id


def cancel(agent: AgentProcess, run_id: str) -> None:
    agent.client().post(path("runs", run_id, "cancel"), {})
    agent.wait_final(run_id, PATIENCE_S)


def measure(version: str, count: int) -> Figures:
    """Return the figures for so many deferred tasks. The memory of the warm ones includes their fork server."""
    with systems.scratch_project(version) as project, systems.with_agent(project, SLOTS) as agent:
        (project.root / "dags/waiting.py").write_text(FILE.format(count=count))
        project.prime("job", "apply")
        agent.apply("short", "exit 0")
        idle_s, idle_mib = short_job_s(agent), memory_mib([agent.pid])
        run_id = defer(agent, "one", WARM_START="false")
        cold_mib = memory_mib([agent.pid]) - idle_mib
        cancel(agent, run_id)
        run_id = defer(agent, "all")
        warm_mib, beside_s = (memory_mib([agent.pid]) - idle_mib) / count, short_job_s(agent)
        cancel(agent, run_id)
    return Figures(idle_s=idle_s, beside_s=beside_s, cold_mib=cold_mib, warm_mib=warm_mib)

"""The last check, after all faults have healed: waiting work delays no other work (P10, R16, R17).

More work waits than there are slots: runs with closed gates, held runs, and a replay that could fill every slot. A
manual run must then get a slot at once.
"""

from __future__ import annotations

from typing import Final

from agent.service.context import RunRequest
from tests.chaos.cluster import ChaosCluster
from tests.chaos.jobs import REPORT, SOURCE
from tests.chaos.users import Users, hour
from tests.simulator.invariants import Violation

GATHERING_MS: Final = 3000
AT_ONCE_MS: Final = 1000  # for some entries of the log
LONG_AGO: Final = -1000  # an hour of which nothing was ever run, so that who waits for it waits


def look(cluster: ChaosCluster, users: Users) -> None:
    """Let them come, and see. Raises Violation."""
    agents = cluster.hosts()[0].rows.table.rows.agents.values()
    slots = sum(agent.slots for agent in agents if not agent.lost)
    for number in range(slots):
        users.run(REPORT, RunRequest(scheduled_at=hour(LONG_AGO + number), check_dependencies=True))
        users.run("alone", RunRequest())
    users.replay(SOURCE, 0, 4 * slots, parallel=100)
    cluster.run(cluster.agenda.now + GATHERING_MS)
    spare = slots - slots // 2 - 1  # what the replay may not take, and the one run that has its place does not
    keys = [users.run(SOURCE, RunRequest()) for _ in range(spare)]
    cluster.run(cluster.agenda.now + AT_ONCE_MS)
    for key in keys:
        run = cluster.run_of(cluster.checks.answers.get(key, ""))
        if run is None or not run.instances[0].attempts:
            raise Violation(f"who waits holds up nobody (P10, R16): {key} is {run}")
    cluster.counts["runs by hand beside a crowd"] += spare

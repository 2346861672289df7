"""The longest stall of the event loop: during the first apply, at midnight, and by any route."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

from tests.bench.shop import project
from tests.bench.shop.bench import Bench, Row
from tests.bench.shop.sites import DAY_S, Site, until
from tests.bench.shop.tour import Tour


def measure(bench: Bench) -> Iterator[Row]:
    """Apply the project, let midnight come, and call every route while the runs of all jobs wait."""
    stalls: dict[str, float] = {}

    @contextlib.contextmanager
    def measured(what: str) -> Iterator[None]:
        with agent.measured(what) as cost:
            yield
        stalls[what] = max(stalls.get(what, 0), cost.stall_ms, cost.gc_ms)  # a collection in any thread stops the loop

    def longest(when: str) -> Row:
        first = sorted(stalls.items(), key=lambda each: -each[1])[:3]
        stalls.clear()
        figures = ", ".join(f"{what.partition(' ')[0]} {stall_ms:.0f} ms" for what, stall_ms in first)
        return Row(f"longest stall of the loop, {when}", f"{first[0][1]:.0f} ms", figures)

    with Site(bench) as site:
        project.generate(site.project, bench.jobs)
        jobs = sum(1 for _ in site.project.glob("*/*/job.yaml"))
        midnight_s = (time.time() // DAY_S - 1) * DAY_S  # with a clock that is ahead, new files would count as old
        site.shift_s = midnight_s - 3590 - time.time()
        (agent,) = site.found(1, "--tests")
        site.cli("plugin", "apply", agent=agent)
        with measured("apply"):
            site.cli("job", "apply", agent=agent)
        yield longest("during the first apply")

        site.cli("cluster", "drain", agent.api("/cluster")["agents"][0]["id"], agent=agent)  # all runs will wait
        site.restart_at(midnight_s - 10 - jobs / 200)
        with measured("preparing"):
            until(lambda: site.now_s() > midnight_s - 1, "midnight")
        with measured("accepting"):
            until(lambda: agent.metric("prime_runs_unfinished") >= jobs, "the runs of midnight", pause_s=3)
        yield longest("at midnight")
        used_mib, limits = agent.metric("prime_table_bytes") / 2**20, agent.api("/cluster/limits")["limits"]
        yield Row(
            "run table at midnight, of the default limits",
            f"{max(used_mib * 2**20 / limits['bytes_max'], jobs / limits['runs_max']):.0%}",
            f"{used_mib:.0f} of {limits['bytes_max'] >> 20} MiB, {jobs:,} of {limits['runs_max']:,} runs",
        )

        Tour(agent, midnight_s, measured).go()
        yield longest("by any route")

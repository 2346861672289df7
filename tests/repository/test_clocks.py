"""Code on the event loop reads the loop's time, so that simulations and tests on virtual time control it."""

from __future__ import annotations

import re
from pathlib import Path

AGENT = Path(__file__).parents[2] / "agent"
# Programs, and work in threads.
WITHOUT_A_LOOP = ("cli/", "client/", "plugins/", "project/", "store/", "testing/", "worker/artifacts/")
OF_THE_LOOP_ITSELF = ("util/clock.py", "util/collector.py", "util/timed_loop.py")


def test_code_on_the_event_loop_does_not_read_the_monotonic_clock_of_the_host() -> None:
    """Use `agent.util.clock.loop_time`. Leases and the cluster's time have the boot-time clock."""
    found = [
        f"{name}:{number}"
        for path in sorted(AGENT.rglob("*.py"))
        if not (name := path.relative_to(AGENT).as_posix()).startswith(WITHOUT_A_LOOP + OF_THE_LOOP_ITSELF)
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if re.search(r"\btime\.monotonic|from time import", line)
    ]
    assert found == []

"""Measures what a scheduled backup costs the leader, the only agent that works for it. It fails beyond the limits.

Each finished run has three files of its own. A stall is the longest time that a request to /healthz takes.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import re
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from agent.backup.snapshot_store import SnapshotStore
from agent.runtable.rows.model import Run
from agent.store.blobs import BlobStore, name_of
from tests.bench.runs.finished import fill
from tests.bench.runs.measure import SETTLE_S
from tests.bench.runs.prime import Prime
from tests.bench.runs.system import SHORT
from tests.bench.shop.usage import cpu_s, memory_mib
from tests.e2e.cluster import Member
from tests.e2e.ports import free_ports
from tests.framework.s3 import s3

STALL_MAX_MS: Final = 300
ADDED_MAX_MIB: Final = 50
IDLE_SHARE: Final = 0.06  # of a processor
PAUSE_S: Final = 0.01  # between two requests
BLOBS_AT_ONCE: Final = 3000


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of one backup. before_mib, peak_mib: the agent's resident memory."""

    stall_ms: float
    before_mib: int
    peak_mib: int
    cpu_s: float
    size_mib: float

    @property
    def added_mib(self) -> int:
        return self.peak_mib - self.before_mib


class OwnFiles:
    """Gives each copy of a run its own rendered query, list of rendered files, and outputs."""

    def __init__(self, blobs: BlobStore) -> None:
        self._blobs = blobs
        self._waiting: list[bytes] = []

    def of(self, run: Run) -> Run:
        (instance,) = run.instances
        (attempt,) = instance.attempts
        assert attempt.compiled is not None
        query = self._add(f"select * from orders where run = '{run.id}'\n".encode() * 10)
        manifest = json.loads(self._blobs.get(attempt.compiled)) | {"assets": {"query.sql": query}}
        outputs = self._add(json.dumps({"run": run.id}).encode())
        attempt = replace(attempt, compiled=self._add(json.dumps(manifest).encode()), outputs=outputs)
        return replace(run, instances=[replace(instance, attempts=[attempt])])

    def _add(self, data: bytes) -> str:
        self._waiting.append(data)
        if len(self._waiting) == BLOBS_AT_ONCE:
            self.store()
        return name_of(data)

    def store(self) -> None:
        self._blobs.put_all(self._waiting)
        self._waiting = []


def prepare(folder: Path, runs: int) -> Member:
    """Return a stopped agent with so many finished runs."""
    prime = Prime(folder, 1)
    (member,) = prime.cluster.members
    prime.start()
    try:
        client = prime.client()
        client.wait(client.submit(SHORT, "a sample"))
        time.sleep(SETTLE_S)  # then it is in the history
    finally:
        prime.stop()
    with closing(BlobStore(member.data_dir / "blobs")) as blobs:
        files = OwnFiles(blobs)
        fill(member.data_dir, runs, files.of)
        files.store()
    return member


def wait_idle(member: Member) -> None:
    """Return when the work after the agent's start has ended."""
    while True:
        before_s = cpu_s(member.pid)
        time.sleep(2)
        if cpu_s(member.pid) - before_s < 2 * IDLE_SHARE:
            return


def idle_mib(member: Member) -> int:
    """Return the memory of the agent without backups."""
    member.start()
    try:
        wait_idle(member)
        return memory_mib(member.pid)
    finally:
        member.stop()


def measure(member: Member, place: str, create_store: Callable[[], object]) -> Cost:
    """Start the agent, create its store once it is idle, and measure until the backup counts."""
    member.options += ("--backup-to", place, "--backup-every", "24h")
    member.start()
    try:
        wait_idle(member)
        before_mib = memory_mib(member.pid)
        before_s = cpu_s(member.pid)
        Path(f"/proc/{member.pid}/clear_refs").write_text("5")  # resets the peak
        create_store()
        stall_ms = _longest_request_ms(member)
        used_s = cpu_s(member.pid) - before_s
        (peak_kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{member.pid}/status").read_text())
        backup = member.cluster()["backup"]
    finally:
        member.stop()
    receipt = SnapshotStore(place).receipt(backup["snapshot"].removeprefix(f"{place}/"))
    assert receipt is not None
    assert not receipt.lacking
    return Cost(stall_ms, before_mib, int(peak_kib) >> 10, used_s, receipt.size / 2**20)


def _longest_request_ms(member: Member) -> float:
    longest_s = 0.0
    with closing(http.client.HTTPConnection(member.url.removeprefix("http://"), timeout=60)) as connection:
        while member.cluster()["backup"]["snapshot"] is None:
            for _request in range(100):
                began_s = time.monotonic()
                connection.request("GET", "/healthz")
                connection.getresponse().read()
                longest_s = max(longest_s, time.monotonic() - began_s)
                time.sleep(PAUSE_S)
    return 1000 * longest_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=100_000, help="finished runs")
    runs = parser.parse_args().runs
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name, s3(free_ports(1)[0], Path(name)) as server:
        os.environ.update(server.environment)
        member = prepare(Path(name), runs)
        idle_mib(member)  # its first start indexes the files of the history
        print(f"without backups, the agent takes {idle_mib(member)} MiB")
        folder = Path(name, "backups")
        costs = {
            "a folder": measure(member, str(folder), folder.mkdir),
            "S3 (moto)": measure(member, "s3://backups", lambda: server.files().mkdir("backups")),
        }
    print("| store | snapshot | longest stall | memory before | added by the backup | CPU time |")
    print("|---|---|---|---|---|---|")
    for store, cost in costs.items():
        memory = f"{cost.before_mib} MiB | {cost.added_mib} MiB"
        print(f"| {store} | {cost.size_mib:.0f} MiB | {cost.stall_ms:.0f} ms | {memory} | {cost.cpu_s:.0f} s |")
    print(f"the limits are {STALL_MAX_MS} ms and {ADDED_MAX_MIB} MiB")
    sys.exit(any(cost.stall_ms > STALL_MAX_MS or cost.added_mib > ADDED_MAX_MIB for cost in costs.values()))


if __name__ == "__main__":
    main()

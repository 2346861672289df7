"""Reports of the memory, open files and disk that an agent uses during a long test."""

import os
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.bench.consensus.measure import resident_mb
from tests.e2e.cluster import Member

SAMPLE_S = 1.0


@contextmanager
def quarterly_reports(member: Member, seconds: float) -> Iterator[None]:
    """Print an agent's usage after each quarter of a block that takes this long."""
    ended = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        reporting = thread.submit(_report, member, seconds, ended)
        try:
            yield
        finally:
            ended.set()
        reporting.result()


def _report(member: Member, seconds: float, ended: threading.Event) -> None:
    began_s = time.monotonic()
    process = Path(f"/proc/{member.pid}")
    for quarter in range(1, 5):
        samples = [_sample(process)]
        while time.monotonic() < began_s + seconds * quarter / 4 and not ended.wait(SAMPLE_S):
            samples.append(_sample(process))
        memory, files, threads = (f"{min(values)} to {max(values)}" for values in zip(*samples, strict=True))
        disk = _disk_mib(member.data_dir)
        largest = ", ".join(f"{name} {size:.1f}" for name, size in disk.most_common(8))
        print(  # noqa: T201  pytest hides the log of a passing test
            f"\nquarter {quarter}: memory {memory} MiB, {files} open files, {threads} threads, "
            f"disk {disk.total():.1f} MiB ({largest})",
            flush=True,
        )
        if ended.is_set():
            return


def _sample(process: Path) -> tuple[int, int, int]:
    """Return the resident MiB, open files and threads of a process in /proc."""
    files, threads = (len(list((process / name).iterdir())) for name in ("fd", "task"))
    return round(resident_mb(process.name)), files, threads


def _disk_mib(data_dir: Path) -> Counter[str]:
    """Return the allocated space of each entry of a data directory."""
    sizes = Counter()
    for parent, folders, files in os.walk(data_dir):
        for name in (*folders, *files):
            path = Path(parent, name)
            with suppress(FileNotFoundError):  # the agent has just deleted it
                sizes[path.relative_to(data_dir).parts[0]] += path.lstat().st_blocks * 512 / 2**20
    return sizes

"""The CPU time of one check of a folder whose files all have their runs."""

from __future__ import annotations

import json
import tempfile
import time
from pathlib import Path
from typing import Final

from prime._file_events import FileEvents
from tests.plugins.shelves import Shelf, watcher_with

FILES: Final = 100_000
LIMIT: Final = 12  # times the time for a tenth of them
ROUNDS: Final = 7


def check_cost(part: float) -> bool:
    """Print the time for two folders. Return whether their ratio is within the limit."""
    counts = (round(FILES * part) // 10, round(FILES * part))
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name:
        shelves = [Shelf() for _ in counts]
        sources = [_known(Path(name, str(count)), count, shelf) for count, shelf in zip(counts, shelves, strict=True)]
        rounds = [[_check_s(source) for source in sources] for _ in range(ROUNDS)]
    few_s, many_s = map(min, zip(*rounds, strict=True))
    stored = len(json.dumps(shelves[1].rows)) / 2**20
    print(f"one check: {few_s:.3f} s for {counts[0]:,} files, {many_s:.3f} s for {counts[1]:,}: {many_s / few_s:.1f} x")
    print(f"their versions take {stored:.2f} MiB")
    return many_s <= LIMIT * few_s


def _known(folder: Path, count: int, shelf: Shelf) -> FileEvents:
    folder.mkdir()
    for number in range(count):
        (folder / f"{number}.csv").touch()
    source = FileEvents(watcher_with(shelf), f"{folder}/*.csv", settle_s=0)
    assert sum(event is not None for event in source.check()) == count
    return source


def _check_s(source: FileEvents) -> float:
    before_s = time.process_time()
    assert not any(source.check())
    return time.process_time() - before_s

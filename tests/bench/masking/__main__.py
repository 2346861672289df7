"""Measures the CPU time of storing output with secrets to mask, as a ratio to the same without secrets.

It runs the supervisor's filter and writer on pieces of a pipe, and the worker's copy on an engine's records. Reading
the pipe or the engine is left out, so the ratios of a whole attempt are lower.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import random
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from agent.worker.log_copier import copy_logs
from executors.base import AttemptSpec, Stream
from executors.log_writer import SegmentWriter
from executors.masking import Masker
from executors.mock import MockEngine, MockExecutor

PIECE_BYTES: Final = 64 * 1024
LIMIT_BYTES: Final = 256 * 1024 * 1024
LINE: Final = "2026-03-02 02:00:{:02d} INFO loader: wrote batch {} of the table sales.orders to the warehouse\n"


def secrets() -> dict[str, list[str]]:
    """Return the sets of secrets to compare, by name."""
    chance = random.Random(0)
    tokens = [base64.b64encode(chance.randbytes(24)).decode() for _ in range(10)]
    key = f"-----BEGIN KEY-----\n{base64.encodebytes(chance.randbytes(26 * 57)).decode()}-----END KEY-----\n"
    return {"one token": tokens[:1], "ten tokens": tokens, "a key of 28 lines": [key]}


def as_supervisor(text: str, values: Sequence[str], target: Path) -> float:
    """Return the CPU seconds for storing the output of a process."""
    data, masker, begin_s = text.encode(), Masker(values), time.process_time()
    with SegmentWriter(target, limit_bytes=LIMIT_BYTES) as writer:
        for start in range(0, len(data), PIECE_BYTES):
            piece = data[start : start + PIECE_BYTES]
            writer.write(Stream.STDOUT, masker.feed(piece) if values else piece, time.time_ns())
    return time.process_time() - begin_s


def as_worker(text: str, values: Sequence[str], target: Path) -> float:
    """Return the CPU seconds for copying the output of a container."""
    engine = MockEngine()
    engine.start(AttemptSpec("a", target, target, environment={"MOCK_OUTPUT": text}))
    begin_s = time.process_time()
    asyncio.run(copy_logs(MockExecutor(engine), "a", target, target, LIMIT_BYTES, values))
    return time.process_time() - begin_s


def least_s(store: Callable[[str, Sequence[str], Path], float], text: str, values: Sequence[str]) -> float:
    """Return the least of three measurements."""
    with tempfile.TemporaryDirectory() as folder:
        return min(store(text, values, Path(folder, str(number))) for number in range(3))


def main() -> None:
    """Print the ratios."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lines", type=int, default=200_000, help="of a process; a container gets a tenth")
    count = parser.parse_args().lines
    for kind, store, lines in (("process", as_supervisor, count), ("container", as_worker, count // 10)):
        text = "".join(LINE.format(number % 60, number) for number in range(lines))
        plain_s = least_s(store, text, ())
        for name, values in secrets().items():
            took_s = least_s(store, text, values)
            print(f"{kind}, {name}: {took_s / plain_s:.1f} x, {len(text) / took_s / 1e6:.0f} MB per CPU second")


if __name__ == "__main__":
    main()

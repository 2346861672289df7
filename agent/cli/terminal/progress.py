"""The progress of a long step of a command, on stderr."""

from __future__ import annotations

import os
import shutil
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final, Self, TypeVar

from agent.cli.terminal.streams import Guarded

QUIET_S: Final = 1.0  # a shorter step shows nothing on a terminal
TERMINAL_S: Final = 0.25  # between two updates of the line on a terminal
LOG_S: Final = 5.0  # before each line anywhere else, such as in the log of a CI system
THINGS_MIN: Final = 20  # a step with fewer is slow only on a busy machine, and its count would say nothing
BAR: Final = 20  # characters

T = TypeVar("T")


class Progress:
    """Shows how far a step has come, while a `with` block runs. Nothing else may be printed in that block.

    A terminal gets one line, which is removed at the end. A thread prints, so the time goes on during a long request.
    """

    def __init__(self, what: str, total: int = 0, *, counts: bool = True) -> None:
        """Create the progress of a step. what: such as `checking jobs`. total: the number of things, if known.

        counts: False = it shows only the time.
        """
        self.done = 0
        self._what = what
        self._total = total
        self._counts = counts
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._show, name="progress", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._ended.set()
        self._thread.join()

    def over(self, items: Iterable[T]) -> Iterator[T]:
        """Yield items, and count each as done when the next one is requested."""
        for item in items:
            yield item
            self.done += 1

    def _is_trivial(self) -> bool:
        return self._counts and (self._total or self.done) < THINGS_MIN

    def _count(self) -> str:
        return f"{self.done} of {self._total}" if self._total else str(self.done)

    def _show(self) -> None:
        began_s = time.monotonic()
        stream = sys.stderr
        terminal = stream if isinstance(stream, Guarded) and _can_erase(stream) else None
        if self._ended.wait(LOG_S if terminal is None else QUIET_S):
            return
        if self._is_trivial():
            return
        with suppress(OSError):  # the command reports lost output when it prints its result
            while True:
                done = f"{self._count()}, " if self._counts else ""
                line = f"{self._what}: {done}{time.monotonic() - began_s:.0f} s"
                stream.write(f"{line}\n" if terminal is None else line[: shutil.get_terminal_size().columns - 1])
                stream.flush()
                has_ended = self._ended.wait(LOG_S if terminal is None else TERMINAL_S)
                if terminal is not None:
                    terminal.erase_line()
                if has_ended:
                    stream.flush()
                    return


class ByteProgress(Progress):
    """The progress of a transfer, whose total is in bytes."""

    def set(self, done: int) -> None:
        """Record how many bytes were transferred."""
        self.done = done

    def _is_trivial(self) -> bool:
        return False

    def _count(self) -> str:
        return f"{self.done / 2**20:.1f} of {self._total / 2**20:.1f} MiB"


class TickProgress:
    """Shows how far a replay has come: as a bar with the time that is left on a terminal, else as lines."""

    def __init__(self, ended: int, total: int) -> None:
        self._total = total
        self._began = (time.monotonic(), ended)
        self._terminal = sys.stderr if isinstance(sys.stderr, Guarded) and _can_erase(sys.stderr) else None
        self._line = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        if self._terminal is not None:
            self._terminal.erase_line()
            self._terminal.flush()

    @property
    def every_s(self) -> int:
        """The time between two calls of `show`."""
        return 10 if self._terminal is None else 1

    def show(self, ended: int, failed: int, why: str) -> None:
        """Show the number of ticks that have ended, and how many of them have failed. why: what it waits for."""
        if self._terminal is not None:
            line = bar(ended, self._total, failed, self._left_s(ended)) + f"; {why}"
            self._terminal.erase_line()
            self._terminal.write(line[: shutil.get_terminal_size().columns - 1])
            self._terminal.flush()
        elif (line := f"{ended} of {self._total} runs have finished; {why}") != self._line:
            self._line = line
            sys.stderr.write(f"{line}\n")

    def _left_s(self, ended: int) -> float | None:
        began_s, before = self._began
        return (time.monotonic() - began_s) / (ended - before) * (self._total - ended) if ended > before else None


def bar(ended: int, total: int, failed: int, left_s: float | None) -> str:
    """Return a line such as `[#####---------------] 25 of 100 runs, 2 failed, about 3 min left`."""
    filled = BAR * ended // max(total, 1)
    parts = [f"[{'#' * filled:-<{BAR}}] {ended} of {total} runs", *([f"{failed} failed"] if failed else [])]
    if left_s is not None:
        size_s, unit = next((each for each in ((3600, "h"), (60, "min")) if left_s >= 2 * each[0]), (1, "s"))
        parts.append(f"about {max(1, round(left_s / size_s))} {unit} left")
    return ", ".join(parts)


def _can_erase(stream: Guarded) -> bool:
    return bool(stream.isatty()) and os.environ.get("TERM") != "dumb"

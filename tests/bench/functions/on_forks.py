"""The floor for a process of each step: a bare fork that reads a pickle, calls the function and syncs a pickle.

It runs beside `work.py`, reads lines `SHAPE SIZE` with the shapes `chain` and `large`, and prints one line after each.
"""

import gc
import os
import pickle
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import work

Step = Callable[[Any], Any]  # takes the value of the step before it


def steps_of(shape: str, size: int) -> list[Step]:
    if shape == "large":
        return [lambda _: work.big(size), lambda frame: work.note([frame])]
    return [lambda _: work.make(0), *[work.change] * (size - 2), lambda frame: work.note([frame])]


def call(number: int, step: Step) -> None:
    value = None
    if number:
        with Path(f"{number - 1}.pickle").open("rb") as file:
            value = pickle.load(file)
    with Path(f"{number}.pickle").open("wb") as file:
        pickle.dump(step(value), file, pickle.HIGHEST_PROTOCOL)
        file.flush()
        os.fsync(file.fileno())


def main() -> None:
    for _ in range(10):  # so that no fork loads or sets up anything
        for number, step in enumerate(steps_of("chain", 3)):
            call(number, step)
    gc.freeze()
    for shape, size in map(str.split, sys.stdin):
        for number, step in enumerate(steps_of(shape, int(size))):
            if os.fork() == 0:
                call(number, step)
                os._exit(0)
            _pid, status = os.wait()
            assert status == 0
        for file in Path().glob("*.pickle"):
            file.unlink()
        print("done", flush=True)


if __name__ == "__main__":
    main()

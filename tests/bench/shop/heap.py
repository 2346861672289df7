"""A census of a process's Python heap, by the attribute or global variable that holds each object.

A holder is an instance of one of prime's classes that has only a few instances, such as the run table's rows or the
worker. An object with several holders counts for the first, and the run table comes first.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import sys
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import ModuleType

from msgspec import Struct
from msgspec.structs import asdict, astuple

PACKAGES = ("agent.", "consensus.", "executors.", "transport.")
CONTAINERS = "agent.util."  # these classes count for whoever uses them
INSTANCES_MAX = 3  # of a holder's class
REST = "code, libraries and the rest"
GARBAGE = "cyclic garbage"


def write_census(path: Path) -> None:
    """Write the bytes of each holder as JSON. A forked child counts them, so that this process does not grow."""
    if child := os.fork():
        os.waitpid(child, 0)
        return
    try:
        draft = path.with_suffix(".draft")
        draft.write_text(json.dumps(_census()))
        draft.rename(path)
    except Exception:
        traceback.print_exc()
    finally:
        os._exit(0)


def _census() -> Counter[str]:
    gc.disable()
    gc.callbacks.clear()  # the agent's would freeze the survivors again
    gc.unfreeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    garbage = gc.garbage.copy()
    gc.garbage.clear()
    objects = gc.get_objects()
    holders = _holders(objects)
    modules = [module for module in objects if type(module) is ModuleType]
    shared = [each for each in objects if issubclass(type(each), (type, asyncio.AbstractEventLoop))]
    seen = {id(each) for each in (objects, *holders, *modules, *map(vars, modules), *shared)}
    sizes = Counter[str]()
    for holder in holders:
        for name, value in _attributes(holder):
            label = f"{type(holder).__name__}.{name}"
            for field, part in asdict(value).items() if issubclass(type(value), Struct) else ():
                sizes[f"{label}.{field}"] += _unseen_bytes([part], seen)
            sizes[label] += _unseen_bytes([value], seen)
    for module in modules:
        if module.__name__.startswith(PACKAGES):
            for name, value in list(vars(module).items()):
                sizes[f"{module.__name__}.{name}"] += _unseen_bytes([value], seen)
    unreachable = {id(each) for each in (garbage, *garbage)}
    sizes[REST] = _unseen_bytes((each for each in objects if id(each) not in unreachable), seen)
    sizes[GARBAGE] = _unseen_bytes(garbage, seen)
    return sizes


def _holders(objects: list[object]) -> list[object]:
    classes = {
        kind
        for kind, count in Counter(map(type, objects)).items()
        if count <= INSTANCES_MAX
        and str(kind.__module__).startswith(PACKAGES)
        and not kind.__module__.startswith(CONTAINERS)
    }
    holders = [each for each in objects if type(each) in classes]
    return sorted(holders, key=lambda each: (not type(each).__module__.startswith("agent.runtable.table"), _name(each)))


def _name(holder: object) -> str:
    return f"{type(holder).__module__}.{type(holder).__name__}"


def _attributes(holder: object) -> Iterator[tuple[str, object]]:
    yield from list(getattr(holder, "__dict__", {}).items())
    for kind in type(holder).__mro__:
        for name in vars(kind).get("__slots__", ()):
            yield name, getattr(holder, name, None)


def _unseen_bytes(roots: Iterable[object], seen: set[int]) -> int:
    """Return the size of everything that the roots reach and that is not yet in `seen`, and add it there."""
    size = 0
    pending = list(roots)
    while pending:
        each = pending.pop()
        if id(each) in seen:
            continue
        seen.add(id(each))
        size += sys.getsizeof(each)
        pending += gc.get_referents(each)
        if type(each) is dict:  # the collector omits keys that are strings
            pending += each
        elif issubclass(type(each), Struct):  # most are hidden from the collector
            pending += astuple(each)
    return size

"""The watch functions of the stories, as users would write them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import astuple
from functools import partial
from typing import Any

import prime
from prime._file_events import FileEvents
from prime._file_listing import File
from prime._file_patterns import Pattern
from prime._watch import Call
from tests.chaos.watchers.process import Process
from tests.chaos.watchers.sources import BATCH, Folder, Message, Messages, Remote, Version
from tests.chaos.watchers.stories import Source


def _event(message: Message) -> prime.Event:
    return prime.Event(message.id, {"id": {message.id} if message.is_poison else message.id})  # a set is not JSON


def _taken(source: Remote, events: Iterable[Any]) -> Iterator[Any]:
    """Yield events, and record when the watcher has come back for more."""
    for event in events:
        yield event
        source.record.taken.append(source.now_s())


def _queue(source: Messages, process: Process, _state: object) -> Iterator[prime.Event]:
    while messages := source.receive(process):
        for message in _taken(source, messages):
            yield _event(message)
            source.delete(process, message)


def _log(source: Messages, process: Process, _state: object) -> Iterator[prime.Event | None]:
    position = source.committed
    try:
        while True:
            messages, position = source.after(process, position, BATCH)
            yield from map(_event, _taken(source, messages))
            if not messages:
                source.commit(process, position)
                yield None
                process.sleep(5)
    finally:
        source.commit(process, position)  # as closing a Kafka consumer does


def _cursor(source: Messages, process: Process, state: dict[str, int]) -> list[prime.Event]:
    messages, state["position"] = source.after(process, state["position"], 3 * BATCH)
    return [_event(message) for message in messages]


def file_of(version: Version) -> File:
    """Return a version as prime's listing would."""
    path, size, modified_s, changed_s, *others = astuple(version)
    return File(path, size, modified_s, str(max(modified_s, changed_s)), changed_s, *others)


def _listing(
    folder: Folder,
    process: Process,
    pattern: str,
    exclude: Iterable[str],
    enter: Callable[[str], None],
    **_options: object,
) -> list[File]:
    parsed = Pattern(pattern)
    matcher = parsed.matcher(exclude)
    for path in folder.folders:
        enter(path)
    found = folder.list(process)
    return [file_of(one) for one in found if matcher.takes_path(one.path.removeprefix(f"{parsed.location}/"))]


def load(kind: Source, source: Any, process: Process, values: dict[str, Any]) -> Call:
    """Return the function of an attempt. values: the constant arguments that its generated job passes."""
    if kind is Source.FOLDER:
        keys = {name: value for name, value in values.items() if name != "ignores_temporary"}  # as `file_events` does
        files = FileEvents(process.watcher, **keys, listing=partial(_listing, source, process), now_s=source.now_s)
        return lambda _state: _taken(source, files.check())
    functions: dict[Source, Callable[..., object]] = {Source.QUEUE: _queue, Source.LOG: _log, Source.CURSOR: _cursor}
    return partial(functions[kind], source, process)

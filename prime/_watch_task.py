"""The functions that generated jobs call: the process of a watcher, and the run of an event that cannot be used.

A watcher always ends with `os._exit`, so that no `finally` block or exit handler acknowledges the event in hand.
"""

from __future__ import annotations

import faulthandler
import json
import os
import signal
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import cache, partial
from pathlib import Path
from typing import Any, Final, NoReturn

from prime._basics import Fail
from prime._client import Client, RequestFailed
from prime._contract import OUTPUTS_FILE, STOPPED, WARNING_KEY, WATCH_PREVIEW
from prime._task import _import_job, _print_traceback, _report, _tell_agent
from prime._watch import (
    EXIT_CODES,
    SUPERVISE_S,
    Call,
    End,
    Json,
    Outcome,
    Unusable,
    Watcher,
    as_event,
    body_of,
    events_of,
)

_FROZEN_S: Final = 600.0  # beyond the limit for silence; longer than a request is repeated
_EXITING: Final = threading.Lock()


class Process:
    """The real clock, log and task API."""

    monotonic = staticmethod(time.monotonic)
    sleep = staticmethod(time.sleep)

    def request(self, path: str, body: Any = None) -> Any:
        return Client().request(path, body, key="repeatable")

    def log(self, text: str) -> None:
        sys.stderr.write(f"{text}\n")


class _Offline(Process):
    """The surroundings in `prime job exec`, where nothing has been stored and nothing is."""

    def request(self, path: str, body: Any = None) -> Any:  # noqa: ARG002
        return {"rows": {}} if body is None else {"value": body["value"], "version": 1}


def watch(prime_watch: Json, **secrets: str) -> NoReturn:
    """Run a watcher. `prime_watch` names its function and the arguments that are not secrets."""
    is_preview = WATCH_PREVIEW in os.environ
    watcher = Watcher(_Offline() if is_preview else Process())
    watcher.is_preview = is_preview
    load = partial(_load, prime_watch, secrets, watcher)
    if is_preview:
        _preview(load()(json.loads(os.environ[WATCH_PREVIEW])), watcher)
    run_to_end(watcher, load)


def run_to_end(watcher: Watcher, load: Callable[[], Call]) -> NoReturn:
    """Run a watcher and its supervising thread, and exit with its outcome."""
    signal.signal(signal.SIGTERM, lambda *_: os._exit(STOPPED))
    threading.Thread(target=_supervise, args=(watcher,), name="prime-supervise", daemon=True).start()
    _exit(watcher.run(load), watcher)


def reject(reason: str) -> NoReturn:
    """Fail in place of a job's task, so that an event which cannot be passed to it stays in `prime problems`."""
    raise Fail(reason)


def _load(described: Json, secrets: dict[str, str], watcher: Watcher) -> Call:
    module, _, name = described["function"].partition(":")
    function = getattr(_import_job(module), name)
    arguments: Json = {**described["values"], **secrets, **dict.fromkeys(described["watcher"], watcher)}
    return lambda state: _synchronous(function(**arguments, **dict.fromkeys(described["state"], state)))


def _synchronous(returned: object) -> object:
    """Return the result of an `async def` function as that of an ordinary one."""
    if isinstance(returned, Coroutine):
        return _event_loop().run_until_complete(returned)
    return _each_of(returned) if isinstance(returned, AsyncIterator) else returned


def _each_of(events: AsyncIterator[object]) -> Iterator[object]:
    while True:
        try:
            event = _event_loop().run_until_complete(anext(events))
        except StopAsyncIteration:
            return
        yield event


@cache
def _event_loop() -> Any:
    """Return the loop of all calls, so that a client can be kept from one call to the next."""
    import asyncio

    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    return loop


def _supervise(watcher: Watcher) -> None:
    while True:
        # A call into C that never releases the interpreter's lock would stop this thread too.
        faulthandler.dump_traceback_later(watcher.silent_s_max + _FROZEN_S, exit=True, file=2)
        try:
            end = watcher.supervise()
        except RequestFailed as error:
            end = End(Outcome.RETRY, f"the watcher cannot report to its agent: {error}")
        if end is not None:
            if end.outcome is Outcome.FAILED:
                faulthandler.dump_traceback(file=2)  # shows where the code is stuck
            _exit(end, watcher)
        time.sleep(SUPERVISE_S)


def _exit(end: End, watcher: Watcher) -> NoReturn:
    _EXITING.acquire()  # the other thread may have an end too
    try:
        folder = Path(os.environ["JOB_DIR"])
        if end.error is not None:
            _print_traceback(_from_user_code(end.error))
        is_planned = end.outcome in (Outcome.STOPPED, Outcome.SKIPPED)
        if not is_planned:
            _report(folder, end.message)
        elif watcher.warning:
            _tell_agent(folder, OUTPUTS_FILE, json.dumps({WARNING_KEY: watcher.warning}))
        sys.stdout.flush()
        if end.error is None or end.outcome is Outcome.FAILED:
            watcher.outside.log(f"stopping: {end.message}" if is_planned else end.message)
    finally:
        os._exit(EXIT_CODES[end.outcome])


def _from_user_code(error: BaseException) -> BaseException:
    """Remove the loop's frames from the top of an exception's traceback."""
    first = error.__traceback__
    while first is not None and first.tb_frame.f_globals.get("__package__") == "prime":
        first = first.tb_next
    return error.with_traceback(first)


def _preview(returned: object, watcher: Watcher) -> NoReturn:
    """Print the first event of one call, and exit without resuming the function."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    events = events_of(returned)
    found = next((event for event in events if event is not None), None)
    if found is None:
        _exit(End(Outcome.STOPPED, watcher.note or "the source has no event"), watcher)
    if isinstance(found, Unusable):
        _exit(End(Outcome.RETRY, f"the event {found.key!r} {found.reason}"), watcher)
    try:
        event = as_event(found)
    except Fail as error:
        _exit(End(Outcome.FAILED, str(error)), watcher)
    text, invalid = body_of(event)
    if invalid:
        _exit(End(Outcome.RETRY, f"the event {event.key!r} {invalid}"), watcher)
    sys.stdout.write(f'{{"key":{json.dumps(event.key)},"body":{text}}}\n')
    _exit(End(Outcome.STOPPED, "the event was not acknowledged, and no run was started"), watcher)

"""The loop of a watcher: it calls a function, and has each of its events committed (docs/design/watchers.md).

It has no I/O of its own, so simulations can run it. `_watch_task.py` is the process around it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from types import GeneratorType
from typing import Any, Final, NamedTuple, Protocol

from prime._basics import Event, Fail
from prime._contract import EVENT_BYTES_MAX, NO_RETRY, SKIPPED

SUPERVISE_S: Final = 5.0  # between two calls of `Watcher.supervise`
GRACE_S: Final = 30.0  # a planned stop waits this long for a checkpoint
SILENT_S: Final = 600.0
BLOCKED_S: Final = 3600.0
_NAP_S: Final = 1.0  # a sleeping watcher notices a stop within this time
_FIRST_RETRY_S: Final = 0.1  # after an event has found no room
_LAST_RETRY_S: Final = 2.0
_ROOM_S: Final = 1.0  # between two requests for room
_TEXT_MAX: Final = 500  # characters of a note or a warning
_FIELD_MAX: Final = 1000  # characters of any text in a report

Json = dict[str, Any]
Call = Callable[[Json], object]  # gets the state, and returns events


class Outside(Protocol):
    """All that a watcher does besides calling its function."""

    def request(self, path: str, body: Any = None) -> Any:
        """Send a request to the task API, and repeat it while no agent responds. Raises RequestFailed."""

    def monotonic(self) -> float:
        """Return the time in seconds."""

    def sleep(self, seconds: float) -> None:
        """Wait."""

    def log(self, text: str) -> None:
        """Write a line to the attempt's log."""


class Outcome(Enum):
    """How an attempt ends."""

    STOPPED = "stopped"  # as planned: the run succeeds, and the next one takes over
    SKIPPED = "skipped"  # as planned, but before it has recovered, so the earlier failure remains a problem
    RETRY = "retry"
    FAILED = "failed"  # without a retry


EXIT_CODES: Final = {Outcome.STOPPED: 0, Outcome.SKIPPED: SKIPPED, Outcome.RETRY: 1, Outcome.FAILED: NO_RETRY}


class End(NamedTuple):
    """Why the process must exit now. `error` is the exception that has caused it, if any."""

    outcome: Outcome
    message: str
    error: BaseException | None = None


class WatcherWarning(NamedTuple):
    """A warning in a watcher's status. path: the file that it is about, if any."""

    kind: str
    message: str
    path: str = ""


class Unusable(NamedTuple):
    """What a source yields for something that cannot become an event, but need not hold up the others.

    It gets a run that fails with "the event KEY REASON".
    """

    key: str
    reason: str


class _Ending(BaseException):
    """Carries an `End` out of the loop. It never passes through the user's code."""

    def __init__(self, outcome: Outcome, message: str) -> None:
        self.end = End(outcome, message)


class _Stop(NamedTuple):
    why: str
    latest_s: float


class Watcher:
    """One attempt of a watcher. One thread calls `run`, and another calls `supervise`.

    Keep a reference to it until the process exits. Otherwise Python would close the generator, whose `finally` block
    may acknowledge an event that has no run.

    Attributes:
        epoch: a text that changes when a user sets or resets the state.
        note: what the source wants users to know, such as that nothing has matched yet.
        warning: about the last suspicious event, such as one that repeated a key with a different body.
        warnings: the latest warning of each other kind.
        waiting: how many events have no run yet, if the source can tell.
        is_preview: `prime job exec` calls the function once, and starts no run.
    """

    def __init__(self, outside: Outside) -> None:
        self.outside = outside
        self.note = ""
        self.warning = ""
        self.warnings: tuple[WatcherWarning, ...] = ()
        self.waiting: int | None = None
        self.is_preview = False
        self.silent_s_max = SILENT_S
        self._blocked_s_max = BLOCKED_S
        self.epoch = ""
        self._events: Iterator[object] = iter(())
        self._state: Json = {}
        self._saved = ""  # the state as JSON
        self._version = 0
        self._expires_s = 0.0
        self._is_recovering = False
        self._stop: _Stop | None = None
        self._checked_s: float | None = None
        self._silent_since_s: float | None = None
        self._blocked: tuple[str, float] | None = None  # why, and since when

    def run(self, load: Callable[[], Call]) -> End:
        """Watch until the attempt must end. `load` imports the function."""
        try:
            every_s = self._begin()
            self._silent_since_s = self.outside.monotonic()
            call = load()
            self._silent_since_s = None
            while True:
                self._obey(self._check(before_call=True))
                self._consume(call)
                self._sleep(every_s)
        except _Ending as ending:
            return ending.end
        except Fail as error:
            return End(Outcome.FAILED, str(error) or "the function has raised prime.Fail", error.__cause__)
        except (Exception, SystemExit) as error:  # even `sys.exit(0)` must not look like a healthy end
            return End(Outcome.RETRY, f"{type(error).__name__}: {error}", error)

    def supervise(self) -> End | None:
        """Report the status, and return an end that the loop cannot reach by itself. Raises RequestFailed."""
        now_s = self.outside.monotonic()
        since_s = self._silent_since_s
        if since_s is not None and now_s - since_s >= self.silent_s_max:
            cure = "add a timeout to its requests, `yield None` while it is idle, or raise `patience`"
            return End(Outcome.FAILED, f"the watcher's code has been silent for {_shown(self.silent_s_max)}; {cure}")
        if self._stop is not None and now_s >= self._stop.latest_s:
            return End(self._planned_outcome(), self._stop.why)
        if self.epoch:
            self._plan_stop(self._check(before_call=False)["stop"])
        return None

    def _begin(self) -> float:
        """Load the state and the settings, and return the pause between calls."""
        answer = self.outside.request("watch/begin", {})
        self._is_recovering = answer["recovering"]
        self._obey(answer)
        self._state = answer["state"]
        self._saved = json.dumps(self._state)
        self._version = answer["version"]
        self._expires_s = self.outside.monotonic() + answer["lifetime_s"]
        self.silent_s_max = answer["patience_s"] or SILENT_S
        self._blocked_s_max = answer["patience_s"] or BLOCKED_S
        self.epoch = answer["epoch"]
        if answer["blocked"]:
            self._await_room()
        return float(answer["every_s"])

    def _check(self, *, before_call: bool) -> Json:
        now_s = self.outside.monotonic()
        why, since_s = self._blocked or ("", now_s)
        report = {
            "checked_s_ago": None if self._checked_s is None else max(0.0, now_s - self._checked_s),
            "blocked": why,
            "blocked_s": max(0.0, now_s - since_s),
            "note": (self.warning or self.note)[:_TEXT_MAX],
            "waiting": self.waiting,
            "warnings": [
                {"kind": kind, "message": message[:_FIELD_MAX], "path": path[:_FIELD_MAX] or None}
                for kind, message, path in self.warnings
            ],
        }
        body = {"epoch": self.epoch, "report": report, "asks_room": before_call}
        return dict(self.outside.request("watch/check", body))

    def _obey(self, answer: Json) -> None:
        """End the attempt if an agent says so."""
        if answer["stop"]:
            raise _Ending(self._planned_outcome(), answer["stop"])
        if answer["fail"]:
            raise _Ending(Outcome.FAILED, answer["fail"])

    def _consume(self, call: Call) -> None:
        """Call the function once, commit its events, and then save its state."""
        self._silent_since_s = self.outside.monotonic()
        self._events = events_of(call(self._state))
        # A list was built after the cursor had moved past all of it, so a None in it is no checkpoint.
        has_checkpoints = isinstance(self._events, GeneratorType) and self._events.gi_code.co_name != "<genexpr>"
        for event in self._events:
            self._silent_since_s = None
            if isinstance(event, Unusable):
                run = self._submit(event.key, "", event.reason)["run"]
                self.outside.log(f"event {event.key!r} {event.reason}; see run {run}")
            elif event is not None:
                self._commit(as_event(event))
            elif has_checkpoints:
                self._checkpoint()
            self._silent_since_s = self.outside.monotonic()
        self._silent_since_s = None
        self._checkpoint()

    def _commit(self, event: Event) -> None:
        """Return once an event has its run."""
        answer = self._submit(event.key, *body_of(event))
        name = repr(event.key[:100])
        if answer["invalid"]:
            cure = "correct the function, or remove the event from its source"
            raise _Ending(Outcome.RETRY, f"the event {name} {answer['invalid']}; {cure}")
        if answer["conflict"]:
            cure = "use a key that identifies the change, not the record"
            self.warning = f"the event {name} was ignored, because its key was already used for another body; {cure}"
            self.outside.log(f"warning: {self.warning}")
        else:
            self.outside.log(f"event {name}: {'already has' if answer['duplicate'] else 'started'} run {answer['run']}")
        self._plan_stop(answer["stop"])
        if not answer["duplicate"]:  # a call that fails each time can repeat old events first, which proves nothing
            self._checked_s = self.outside.monotonic()
            # A call that has lasted a day would be repeated from the saved state, and its first keys have expired.
            if self._is_recovering or not self._state:
                self._stop_if_expired()

    def _submit(self, key: str, text: str, invalid: str) -> Json:
        """Return the agent's answer once it names a run."""
        body = {"epoch": self.epoch, "key": key, "body": text, "invalid": invalid}
        pause_s = _FIRST_RETRY_S
        while not (answer := self.outside.request("watch/event", body))["run"]:
            self._obey(answer)
            self._wait_for_room(answer["blocked"], pause_s)
            pause_s = min(2 * pause_s, _LAST_RETRY_S)
        self._blocked = None
        return dict(answer)

    def _await_room(self) -> None:
        """Wait until another event has room, or a stop is planned."""
        while self._stop is None:
            answer = self._check(before_call=True)
            self._plan_stop(answer["stop"])
            self._obey({**answer, "stop": ""})
            if not answer["blocked"]:
                break
            self._wait_for_room(answer["blocked"], _ROOM_S)
        self._blocked = None

    def _wait_for_room(self, why: str, pause_s: float) -> None:
        now_s = self.outside.monotonic()
        if self._blocked is None:
            self.outside.log(f"waiting, because {why}")
        since_s = now_s if self._blocked is None else self._blocked[1]
        self._blocked = why, since_s
        if now_s - since_s >= self._blocked_s_max:
            limit = f"{_shown(self._blocked_s_max)} (`patience`)"
            raise _Ending(Outcome.FAILED, f"the watcher has been blocked for {limit}: {why}")
        self.outside.sleep(pause_s)

    def _checkpoint(self) -> None:
        """Save the state, which every event so far has been committed for. This is the place for a planned stop."""
        try:
            text = json.dumps(self._state, allow_nan=False)
        except (TypeError, ValueError) as error:
            raise Fail(f"the watcher's state is not JSON: {error}") from None
        if text != self._saved:
            body = {"epoch": self.epoch, "version": self._version, "value": json.loads(text)}
            answer = self.outside.request("watch/state", body)
            self._obey(answer)
            self._saved = text
            self._version = answer["version"]
        self._checked_s = self.outside.monotonic()
        self._end_if_stopping()

    def _sleep(self, seconds: float) -> None:
        until_s = self.outside.monotonic() + seconds
        while (left_s := until_s - self.outside.monotonic()) > 0:
            self.outside.sleep(min(left_s, _NAP_S))
            self._end_if_stopping()

    def _end_if_stopping(self) -> None:
        self._stop_if_expired()
        if self._stop is not None:
            raise _Ending(self._planned_outcome(), self._stop.why)

    def _planned_outcome(self) -> Outcome:
        """Return how a planned stop ends the attempt. After a failure, only reading the source earns a success."""
        return Outcome.SKIPPED if self._is_recovering and self._checked_s is None else Outcome.STOPPED

    def _stop_if_expired(self) -> None:
        """Plan the regular end. Only a healthy watcher gets here, because that end makes its run succeed."""
        if self.outside.monotonic() >= self._expires_s:
            self._plan_stop("the watcher is healthy, and its next run takes over")

    def _plan_stop(self, why: str) -> None:
        if why and self._stop is None:
            self._stop = _Stop(why, self.outside.monotonic() + GRACE_S)


def events_of(returned: object) -> Iterator[object]:
    """Return an iterator over what a function has returned. Raises Fail."""
    if returned is None:
        return iter(())
    if not isinstance(returned, Iterable) or isinstance(returned, str | bytes | dict):
        kind = type(returned).__name__
        raise Fail(f"the watcher's function returned a value of type {kind}; yield events, or return a list of them")
    return iter(returned)


def as_event(value: object) -> Event:
    """Return what a function has yielded. Raises Fail unless it is an event."""
    if not isinstance(value, Event):
        kind = type(value).__name__
        raise Fail(f"the watcher's function yielded a value of type {kind}; write `yield prime.Event(key, body)`")
    return value


def body_of(event: Event) -> tuple[str, str]:
    """Return an event's body as JSON, and "". If no run can have that body, return "" and the reason."""
    try:
        text = json.dumps(event.body, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
        size = len(text.encode())
    except (TypeError, ValueError, RecursionError) as error:
        return "", f"is not JSON: {error}"[:_TEXT_MAX]
    if size > EVENT_BYTES_MAX:
        return "", f"has {size} bytes, but the limit is {EVENT_BYTES_MAX}"
    return text, ""


def _shown(seconds: float) -> str:
    return f"{seconds / 60:g} minutes" if seconds >= 120 else f"{seconds:g} seconds"

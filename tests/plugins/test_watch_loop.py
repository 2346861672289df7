"""The decisions of a watcher's loop, in virtual time and against scripted responses."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from prime import Event
from prime._calls import watch_keys
from prime._watch import BLOCKED_S, GRACE_S, SILENT_S, End, Outcome, Unusable, Watcher


class Script:
    """Records the requests. `answer` overrides fields of the response to an event."""

    def __init__(self, lifetime_s: float = 60, **answer: object) -> None:
        self.now_s = 0.0
        self.sent: list[object] = []
        self.state: dict[str, int] = {"last": 0}
        self.stop = ""
        self.recovering = False
        self.blocked_until_s = 0.0
        self._lifetime_s = lifetime_s
        self._answer = answer
        self.watcher = Watcher(self)

    def request(self, path: str, body: Any = None) -> Any:
        usual = {"stop": "", "fail": "", "blocked": "no room" * (self.now_s < self.blocked_until_s), "version": 1}
        if path == "watch/begin":
            settings = {
                "every_s": 30,
                "patience_s": None,
                "lifetime_s": self._lifetime_s,
                "recovering": self.recovering,
            }
            return {**usual, **settings, "epoch": "e", "state": self.state}
        if path == "watch/check":
            return {**usual, "stop": self.stop}
        self.sent.append(body["key"] if path == "watch/event" else body["value"])
        event = {"run": "r", "duplicate": False, "conflict": False, "invalid": body.get("invalid"), **self._answer}
        return usual | event if path == "watch/event" else usual

    def monotonic(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds

    def log(self, text: str) -> None:
        pass

    def run(self, function: Callable[[dict[str, Any]], object]) -> End:
        return self.watcher.run(lambda: function)


@pytest.mark.parametrize("kind", [list, lambda events: (event for event in events)])
def test_a_cursor_that_ran_ahead_is_saved_only_after_all_its_events(kind: Callable[..., object]) -> None:
    def function(state: dict[str, Any]) -> object:
        first, state["last"] = state["last"], 2
        return kind([Event("1"), None, Event("2")] if first == 0 else [])

    script = Script()
    assert script.run(function).outcome is Outcome.STOPPED
    assert (script.sent, script.now_s) == (["1", "2", {"last": 2}], 60)


def test_an_endless_generator_saves_and_stops_at_its_checkpoints() -> None:
    def function(state: dict[str, Any]) -> Iterator[Event | None]:
        while True:
            state["last"] += 1
            yield Event(str(state["last"]))
            script.sleep(40)
            yield None

    script = Script()
    assert script.run(function).outcome is Outcome.STOPPED
    assert script.sent == ["1", {"last": 1}, "2", {"last": 2}]


def test_a_blocked_event_fails_the_run_and_is_never_acknowledged() -> None:
    def function(_state: object) -> Iterator[Event]:
        try:
            yield Event("1")
        finally:
            acknowledged.append("1")

    acknowledged: list[str] = []
    script = Script(run="", blocked="no room")
    end = script.run(function)
    assert (end.outcome, "no room" in end.message, acknowledged) == (Outcome.FAILED, True, [])
    assert BLOCKED_S <= script.now_s < BLOCKED_S + 5


def test_a_watcher_that_begins_without_room_reads_nothing_until_there_is_some() -> None:
    calls: list[float] = []
    script = Script()
    script.blocked_until_s = 100
    assert (script.run(lambda _state: calls.append(script.now_s)).outcome, calls) == (Outcome.STOPPED, [100])


def test_repeating_old_events_before_each_failure_never_counts_as_healthy() -> None:
    def function(state: dict[str, Any]) -> Iterator[Event]:
        state["last"] = 9
        for number in range(9):
            script.sleep(GRACE_S)
            yield Event(str(number))
            ends.append(script.watcher.supervise())
        raise SystemExit(0)

    ends: list[End | None] = []
    script = Script(duplicate=True)
    script.recovering = True
    assert (script.run(function).outcome, set(ends)) == (Outcome.RETRY, {None})
    assert {"last": 9} not in script.sent


@pytest.mark.parametrize(
    ("stop", "after_s", "outcome"), [("", SILENT_S, Outcome.FAILED), ("off", GRACE_S, Outcome.STOPPED)]
)
def test_the_supervisor_ends_code_that_does_not_return(stop: str, after_s: float, outcome: Outcome) -> None:
    def function(_state: object) -> None:
        script.stop = stop
        while (end := script.watcher.supervise()) is None:
            script.sleep(5)
        ends.append((script.now_s, end.outcome))
        raise SystemExit

    ends: list[tuple[float, Outcome]] = []
    script = Script()
    script.run(function)
    assert ends == [(after_s, outcome)]


@pytest.mark.parametrize(("has_read", "outcome"), [(False, Outcome.SKIPPED), (True, Outcome.STOPPED)])
def test_stopping_a_failed_watcher_is_a_success_only_once_it_has_read(has_read: bool, outcome: Outcome) -> None:
    def function(_state: object) -> None:
        script.stop = "the job was changed"

    script = Script()
    script.recovering = True
    script.stop = "" if has_read else "the job was changed"
    assert script.run(function).outcome is outcome


def test_the_daily_restart_waits_for_a_call_whose_cursor_is_not_saved() -> None:
    def function(state: dict[str, Any]) -> Iterator[Event]:
        for number in range(9):
            script.sleep(GRACE_S)
            yield Event(str(number))
            ends.append(script.watcher.supervise())
        state["last"] = 9

    ends: list[End | None] = []
    script = Script()
    assert (script.run(function).outcome, set(ends), script.sent[-1]) == (Outcome.STOPPED, {None}, {"last": 9})


@pytest.mark.parametrize("returned", [Event("1"), "text", {"id": 1}, [("1", {})]])
def test_anything_but_events_fails_without_a_retry(returned: object) -> None:
    script = Script()
    assert (script.run(lambda _state: returned).outcome, script.sent) == (Outcome.FAILED, [])


@pytest.mark.parametrize("body", [float("nan"), b"bytes", "\ud800", "x" * 256 * 1024], ids=range(4))
def test_a_body_that_no_run_can_have_fails_the_attempt(body: object) -> None:
    script = Script()
    assert (script.run(lambda _state: [Event("1", body), Event("2")]).outcome, script.sent) == (Outcome.RETRY, ["1"])


@pytest.mark.parametrize("key", ["", 17, b"1-0", None])
def test_a_key_is_a_non_empty_string(key: Any) -> None:
    with pytest.raises(TypeError, match="key"):
        Event(key)


def without_cursor() -> None: ...


def test_state_that_the_function_cannot_receive_is_rejected() -> None:
    with pytest.raises(TypeError, match=r"prime\.State"):
        watch_keys({"function": without_cursor, "state": {"last": 0}})


def test_something_unusable_gets_a_failed_run_and_holds_up_nothing() -> None:
    script = Script(1)
    end = script.run(lambda _state: [Unusable("bad", "has no name"), Event("good")])
    assert (script.sent, end.outcome) == (["bad", "good"], Outcome.STOPPED)

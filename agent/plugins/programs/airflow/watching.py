"""The loop that runs the trigger of an asset watcher, in place of Airflow's triggerer.

Most triggers acknowledge a message before they yield it. So this loop asks for room before it lets a trigger read,
commits whatever the trigger yields, and stops between two events whenever it can.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import pkgutil
import uuid
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, NoReturn

from prime._basics import Event, Fail
from prime._watch import GRACE_S, Call, End, Watcher, _Ending, body_of
from prime._watch_task import Process, run_to_end

from . import record

PAYLOAD_BYTES_MAX: Final = 48 * 1024  # leaves room for the rest of an update
DAY_S: Final = 86_400.0
_BEAT_S: Final = 1.0
_CLEANUP_S: Final = 5.0  # the end of a planned stop's grace period
_ROOM_S: Final = 1.0  # between two requests for room


def watchers_in(condition: Any) -> Iterator[tuple[Any, int, Any]]:
    """Yield the asset, position and trigger of each watcher in a schedule's condition."""
    for position, watcher in enumerate(getattr(condition, "watchers", None) or ()):
        yield condition, position, watcher.trigger
    if not hasattr(condition, "name"):  # an alias would ask for its assets
        for part in getattr(condition, "objects", ()):
            yield from watchers_in(part)


def described(trigger: Any, stored: Callable[[str], str]) -> dict[str, Any]:
    """Return the facts about a trigger. stored: removes this process's own folders from a text."""
    try:
        classpath, arguments = trigger.serialize()
        identity = stored(json.dumps([classpath, arguments], sort_keys=True, default=str))
        is_shared = _needs_shared_stream(trigger)
    except Exception as error:  # the trigger's own code, which must not stop the import of other DAGs
        return {"error": f"{type(error).__name__}: {error}"}
    digest = hashlib.sha256(identity.encode()).hexdigest()[:8]
    return {"classpath": classpath, "digest": digest, "needs_shared_stream": is_shared}


def _needs_shared_stream(trigger: Any) -> bool:
    """Return whether a trigger leaves the acknowledgement of its messages to a producer that it shares with others."""
    owners = [one for one in type(trigger).__mro__ if "create_shared_stream_producer" in vars(one)]
    return len(owners) > 1 and trigger.shared_stream_key() is not None  # Airflow's base class is always one of them


def watch(dag: Any, order: Mapping[str, Any]) -> NoReturn:
    """Run a watcher of a DAG until the attempt must end."""
    watcher = TriggerWatcher(order["hidden"])
    run_to_end(watcher, lambda: _factory(dag, order))


def _factory(dag: Any, order: Mapping[str, Any]) -> Call:
    """Return a function that creates the trigger from its serialized form, as Airflow does for each start."""
    wanted = order["uri"], order["position"]
    found = (one for asset, at, one in watchers_in(dag.timetable.asset_condition) if (asset.uri, at) == wanted)
    if (trigger := next(found, None)) is None:
        raise Fail(f"the schedule of {dag.dag_id} no longer has this watcher of {order['uri']}; run `prime job apply`")
    classpath, arguments = trigger.serialize()
    return partial(_create, classpath, arguments, order["assets"])


def _create(classpath: str, arguments: Mapping[str, Any], assets: list[dict[str, Any]], _state: object) -> Any:
    trigger = pkgutil.resolve_name(classpath)(**arguments)
    trigger.trigger_id = 0
    from airflow.sdk import Asset
    from airflow.sdk.execution_time import context

    if hasattr(context, "AssetStateStoreAccessors"):  # since Airflow 3.3
        inlets = [Asset(name=one["name"], uri=one["uri"]) for one in assets]
        trigger.asset_state_store = context.AssetStateStoreAccessors(inlets=inlets)
    return trigger


class TriggerWatcher(Watcher):
    """A watcher whose call is one run of a trigger. hidden: the secrets that no event may contain."""

    def __init__(self, hidden: Mapping[str, str]) -> None:
        super().__init__(Process())
        self._hidden = hidden
        self._loop = asyncio.new_event_loop()
        self._began_s = self.outside.monotonic()
        self._has_yielded = False
        self._has_event = False  # that is not committed yet
        self._failure: End | None = None  # it waits for the trigger to finish
        asyncio.set_event_loop(self._loop)

    def run(self, load: Callable[[], Call]) -> End:
        """Watch until the attempt must end."""
        end = super().run(load)
        return self._failure or end

    def supervise(self) -> End | None:
        """Report the status, and return an end that the loop cannot reach by itself. Raises RequestFailed."""
        end = super().supervise()
        return end and (self._failure or end)

    def _consume(self, call: Call) -> None:
        self._has_yielded = False
        self._loop.run_until_complete(self._run_trigger(call))
        self._silent_since_s = None
        self._checkpoint()

    def _sleep(self, seconds: float) -> None:
        if not self._has_yielded:
            super()._sleep(seconds)

    async def _run_trigger(self, create: Call) -> None:
        """Run the trigger to its end. Requests use a thread, so that its background tasks keep running."""
        await asyncio.to_thread(self._await_room)
        self._end_if_stopping()
        self._silent_since_s = self.outside.monotonic()
        trigger: Any = create({})
        reading = asyncio.create_task(self._read(trigger))
        while not (await asyncio.wait([reading], timeout=_BEAT_S))[0]:
            self._beat()
            if self._stops_within(_CLEANUP_S) and not self._has_event:
                reading.cancel()
        try:
            await trigger.cleanup()
        except Exception as error:  # Airflow ignores it too
            self.outside.log(f"warning: the trigger's cleanup failed: {type(error).__name__}: {error}")
        if not reading.cancelled():
            reading.result()

    async def _read(self, trigger: Any) -> None:
        async for event in trigger.run():
            self._has_yielded = self._has_event = True
            await asyncio.to_thread(self._publish, event.payload)
            self._has_event = False
            try:
                await asyncio.to_thread(self._await_room)
            except _Ending as ending:  # the trigger may have acknowledged more events, so let it finish
                self._failure = ending.end
                self._plan_stop(ending.end.message)
            if self._stops_within(GRACE_S / 2):  # a later stop might interrupt the next event
                break

    def _beat(self) -> None:
        """Note that the event loop responds, which is all that an idle trigger reveals."""
        now_s = self._silent_since_s = self._checked_s = self.outside.monotonic()
        is_recovering = self._expires_s - self._began_s < DAY_S  # the run's success will resolve an alert
        if is_recovering or now_s >= self._expires_s + DAY_S:  # otherwise, wait for the trigger to finish
            self._stop_if_expired()

    def _stops_within(self, seconds: float) -> bool:
        return self._stop is not None and self.outside.monotonic() >= self._stop.latest_s - seconds

    def _publish(self, payload: object) -> None:
        """Commit an event, or a failed run for it. The source no longer has it, so the log keeps what is lost."""
        key = uuid.uuid4().hex
        text, invalid = self._body_of(Event(key, {"payload": payload}))
        body = {"epoch": self.epoch, "key": key, "body": text, "invalid": invalid}
        run = ""
        try:
            while not (run := (answer := self.outside.request("watch/event", body))["run"]):
                self._obey(answer)
                self._wait_for_room(answer["blocked"], _ROOM_S)
        finally:
            if not run or answer["invalid"]:
                self.outside.log(f"warning: event {key} was not published; its payload was {payload!r}")
        self.outside.log(f"event {key}: started run {run}")
        self._plan_stop(answer["stop"])

    def _body_of(self, event: Event) -> tuple[str, str]:
        """Return an event's body as JSON, and "". If it cannot be published, return "" and the reason."""
        text, invalid = body_of(event)
        if not invalid and (size := len(json.dumps(text))) > PAYLOAD_BYTES_MAX:
            invalid = f"has {size} bytes, but the limit is {PAYLOAD_BYTES_MAX}"
        if not invalid and (secret := record.secret_in(event.body, self._hidden)):
            invalid = f"contains the secret {secret}"
        return ("", f"{invalid}; the watcher's log has its payload") if invalid else (text, "")

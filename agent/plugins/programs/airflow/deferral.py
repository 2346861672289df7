"""The trigger of a deferred task. An attempt runs it in place of Airflow's triggerer, and lends its slot meanwhile."""

from __future__ import annotations

import asyncio
import importlib
import os
import sys
import time
import traceback
from collections.abc import Callable, Mapping
from datetime import datetime, timezone
from typing import Any, Final, NoReturn

HOLD_S: Final = 60.0  # for how long a trigger runs if it cannot lend its slot
QUICK_S: Final = 1.0  # a trigger that fires so soon keeps its slot
LOOK_S: Final = 10.0  # between the checks whether the agent drains
FAIL: Final = "__fail__"  # Airflow's name for the method after a trigger has failed
END: Final = "end_as_the_trigger_says"

Resume = tuple[str, dict[str, Any]]


def resume_with(deferral: Mapping[str, Any], instance: Any, decode: Callable[[Any], Any], ask: Any) -> Resume:
    """Run a trigger, and return the method that follows it with its arguments. Ends the process if it must move."""
    slot = _Slot()
    resume = _run_trigger(deferral, instance, decode, ask, slot)
    if not slot.take_back():
        _give_up(deferral, ask, None)
    ask("Resumed")
    return resume


class _Slot:
    """The slot of this attempt, and those of its pool."""

    def __init__(self) -> None:
        from prime._client import Client

        self._client = Client() if os.environ.get("PRIME_API") else None
        self._began_s = time.monotonic()
        self._has_asked = False
        self._is_lent = False

    def may_stay(self) -> bool:
        """Lend the slot if the agent allows it. Return whether the trigger may go on in this process."""
        from prime._client import RequestFailed, _lend_slot

        if self._client is not None:
            self._has_asked = True
            try:
                _lend_slot(self._client, "deferred")
                self._is_lent = True
            except RequestFailed as error:  # the agent has its limit of waiting tasks, or is away
                if error.code == "draining":
                    return False
        return self._is_lent or time.monotonic() < self._began_s + HOLD_S

    def take_back(self) -> bool:
        """Wait until the task may work again. Return False if the agent cannot be asked."""
        from prime._client import RequestFailed, _take_slot

        try:
            if self._client is not None and self._has_asked:  # a request can have its effect without a response
                _take_slot(self._client)
        except RequestFailed:
            return False
        return True


def _give_up(deferral: Mapping[str, Any], ask: Any, until: datetime | None) -> NoReturn:
    """End the process, so that a later attempt makes the trigger again.

    The trigger is never cancelled: many triggers then stop the remote work that they watch.
    """
    sys.stdout.write(f"deferred: waiting for {deferral['classpath']}\n")
    ask("StillDeferred", until=until and until.isoformat())
    sys.stdout.flush()
    os._exit(0)


def _run_trigger(
    deferral: Mapping[str, Any], instance: Any, decode: Callable[[Any], Any], ask: Any, slot: _Slot
) -> Resume:
    def left_s() -> float:
        return float("inf") if deferral["deadline"] is None else float(deferral["deadline"] - time.time())

    async def first_event(trigger: Any) -> Any:
        event = asyncio.ensure_future(anext(trigger.run()))
        await asyncio.wait([event], timeout=min(QUICK_S, left_s()))
        while not event.done() and left_s() > 0:
            if not await asyncio.to_thread(slot.may_stay) and not event.done():
                await asyncio.to_thread(_give_up, deferral, ask, None)
            await asyncio.wait([event], timeout=min(LOOK_S, left_s()))
        if not event.done():
            return None
        await trigger.cleanup()
        return event.result()

    try:
        module, _, name = deferral["classpath"].rpartition(".")
        trigger = getattr(importlib.import_module(module), name)(**decode(deferral["trigger_kwargs"]))
        trigger.task_instance = instance
        moment = getattr(trigger, "moment", None) if name == "DateTimeTrigger" else None
        if moment and left_s() > 0 and (moment - datetime.now(timezone.utc)).total_seconds() > 15:
            _give_up(deferral, ask, moment)
        event = asyncio.run(first_event(trigger)) if left_s() > 0 else None
    except Exception:
        return FAIL, {"error": "Trigger failure", "traceback": traceback.format_exc().splitlines()}
    if event is None:
        return FAIL, {"error": "Trigger timeout"}
    if state := getattr(event, "task_instance_state", None):
        return END, {"state": str(getattr(state, "value", state)), "values": event.xcoms or {}}
    return deferral["next_method"], {**decode(deferral["next_kwargs"] or {}), "event": event.payload}


def allow_end(operator_class: Any, skip: type[BaseException], fail: type[BaseException]) -> None:
    """Give all operators the method for a trigger that ends its task by itself."""

    def end(_operator: Any, context: Mapping[str, Any], state: str, values: Mapping[str, Any]) -> None:
        for key, value in values.items():
            context["ti"].xcom_push(key=key, value=value)
        if state != "success":
            raise (skip if state == "skipped" else fail)(f"the trigger has ended the task as {state}")

    setattr(operator_class, END, end)

"""The trigger of a deferred task. An attempt runs it for a while in place of Airflow's triggerer."""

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

HOLD_S: Final = 60.0
FAIL: Final = "__fail__"  # Airflow's name for the method after a trigger has failed
END: Final = "end_as_the_trigger_says"

Resume = tuple[str, dict[str, Any]]


def resume_with(deferral: Mapping[str, Any], instance: Any, decode: Callable[[Any], Any], ask: Any) -> Resume:
    """Run a trigger, and return the method that follows it with its arguments. Ends the process if no event comes."""
    left_s = float("inf") if deferral["deadline"] is None else deferral["deadline"] - time.time()

    def give_up(until: datetime | None) -> NoReturn:
        # The trigger is never cancelled: many triggers then stop the remote work that they watch.
        sys.stdout.write(f"deferred: waiting for {deferral['classpath']}\n")
        ask("StillDeferred", until=until and until.isoformat())
        sys.stdout.flush()
        os._exit(0)

    async def first_event(trigger: Any) -> Any:
        event = asyncio.ensure_future(anext(trigger.run()))
        done, _ = await asyncio.wait([event], timeout=min(HOLD_S, left_s))
        if not done and left_s > HOLD_S:
            await asyncio.to_thread(give_up, None)
        if done:
            await trigger.cleanup()
        return event.result() if done else None

    try:
        module, _, name = deferral["classpath"].rpartition(".")
        trigger = getattr(importlib.import_module(module), name)(**decode(deferral["trigger_kwargs"]))
        trigger.task_instance = instance
        moment = getattr(trigger, "moment", None) if name == "DateTimeTrigger" else None
        if moment and left_s > 0 and (moment - datetime.now(timezone.utc)).total_seconds() > 15:
            give_up(moment)
        event = asyncio.run(first_event(trigger)) if left_s > 0 else None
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

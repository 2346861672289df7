"""A trigger that yields the next line of a file, and keeps its position in the state of its asset."""

import asyncio
from pathlib import Path

from airflow.triggers.base import BaseEventTrigger, TriggerEvent
from shared import Variable


class Tail(BaseEventTrigger):
    def serialize(self):
        return "tail.Tail", {}

    async def run(self):
        file = Path(await asyncio.to_thread(Variable.get, "marks"), "inbox")
        position = await asyncio.to_thread(self.asset_state_store.get, "line", 0)
        while len(lines := await asyncio.to_thread(lambda: file.read_text().split())) <= position:
            await asyncio.sleep(0.5)
        await asyncio.to_thread(self.asset_state_store.set, "line", position + 1)
        yield TriggerEvent(lines[position])

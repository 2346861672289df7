"""A trigger that deletes each file of a folder before it yields the file's content, as a queue's trigger does."""

import asyncio
import json
from pathlib import Path

from airflow.triggers.base import BaseEventTrigger, TriggerEvent
from shared import Variable


class Spool(BaseEventTrigger):
    def __init__(self, name):
        super().__init__()
        self.name = name

    def serialize(self):
        return "spool.Spool", {"name": self.name}

    async def run(self):
        folder = Path(await asyncio.to_thread(Variable.get, "marks"), self.name)
        for file in sorted(folder.glob("*.json")):
            payload = json.loads(file.read_text())
            file.unlink()
            number = await self.asset_state_store.aget("read", 0) + 1
            await self.asset_state_store.aset("read", number)
            yield TriggerEvent({"number": number, "content": payload})

    async def cleanup(self):
        raise OSError("already closed")

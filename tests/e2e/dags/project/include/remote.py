"""A service that takes work and ends it later, with a deferrable operator for it."""

import asyncio
import os

from airflow.triggers.base import BaseTrigger, TaskSkippedEvent, TriggerEvent
from shared import BaseOperator, Variable, mark


class FileAppears(BaseTrigger):
    def __init__(self, path, key="", ending=""):
        super().__init__()
        self.path, self.key, self.ending = path, key, ending

    def serialize(self):
        return "remote.FileAppears", {"path": self.path, "key": self.key, "ending": self.ending}

    async def run(self):
        if self.ending == "raise":
            raise OSError("the service is gone")
        with open(f"{self.path}.watched", "w") as watched:
            watched.write(str(os.getpid()))
        while not os.path.exists(self.path):
            await asyncio.sleep(0.2)
        yield TaskSkippedEvent() if self.ending == "skip" else TriggerEvent({"key": self.key})


class Remote(BaseOperator):
    def __init__(self, awaited, ending="", patience=None, **options):
        super().__init__(**options)
        self.awaited, self.ending, self.patience = awaited, ending, patience

    def execute(self, context):
        mark(f"{self.task_id}.submitted")
        context["ti"].xcom_push(key="ticket", value=7)
        trigger = FileAppears(os.path.join(Variable.get("marks"), self.awaited), Variable.get("api-key"), self.ending)
        self.defer(trigger=trigger, method_name="done", kwargs={"asked": "rows"}, timeout=self.patience)

    def done(self, context, asked, event):
        ticket = context["ti"].xcom_pull(task_ids=self.task_id, key="ticket")
        mark(f"{self.task_id}.done", [asked, event["key"] == Variable.get("api-key"), ticket])

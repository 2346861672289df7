"""A user who never reads `prime problems`, and runs the command of each message once."""

from __future__ import annotations

import json
import random

import yaml

from tests.days.search.alert_oracle import PATIENCE
from tests.days.search.simulation import Simulation
from tests.days.search.stories import MINUTE

EVENTS = ("problem", "stale", "doubtful")
SUBSCRIPTIONS = {
    "slack": {"notify": [{"on": on, "channels": ["slack://#data"]} for on in EVENTS]},
    "webhook": {"webhook": [{"on": on, "endpoints": [{"url": "http://hook.test/"}]} for on in EVENTS]},
}


class OnCall(Simulation):
    """A simulation in which all jobs subscribe to the three events, and the messages are the only advice."""

    rounds = 6  # a follow-up or a delayed alert takes a round of its own

    def __init__(self, begin, start_task, channel="slack"):
        super().__init__(begin, start_task)
        self._subscriptions = SUBSCRIPTIONS[channel]

    def running(self, *, alerts=True):
        return super().running(alerts=True)

    def apply(self, files, **options):
        subscribed = {namespace: list(map(self._subscribed, specs)) for namespace, specs in files.items()}
        return super().apply(subscribed, **options)

    def _subscribed(self, file):
        spec = yaml.safe_load(file["yaml"])
        spec["behavior"] = spec.get("behavior", {}) | self._subscriptions
        return file | {"yaml": json.dumps(spec)}

    def _unused_messages(self):
        """Return the messages with a command that the user has yet to run, in an arbitrary but repeatable order."""
        self.receive()
        messages = [message for message in self.inbox.unused() if message.command]
        random.Random(len(self.history)).shuffle(messages)
        return messages

    def react(self, *, only_first):
        """Run the commands of the new messages without waiting for the results. The faults may not be over."""
        for message in self._unused_messages()[: 1 if only_first else None]:
            self.inbox.used[message] = self.now
            self.confirm(message.command)

    def follow_advice(self, *, repairs_all=False):
        """Wait for new messages and run all their commands, even if an earlier command resolves a later alert."""
        limit = self.now + PATIENCE + 30 * MINUTE
        while not (messages := self._unused_messages()) and self.now < limit:
            if any(message.asks_owner for message in self.inbox.open.values()):
                return super().follow_advice()  # the owner of a dismissed day looks it up
            self.until(self.now + 10 * MINUTE)
        for message in messages:
            self.inbox.used[message] = self.now
            self.follow(message.command)
            self.record("followed", message)
        return [message.command for message in messages]

"""The messages that a user has received, and the checks that need nothing else. It imports nothing from prime."""

from __future__ import annotations

from dataclasses import replace

from tests.days.search.history import Message
from tests.days.search.stories import NO_NEWS, RESOLUTION, Broken


class Inbox:
    """A receiver that opens and closes tickets by key.

    Attributes:
        open: the last message of each open alert, by key.
        used: when the user ran the command of each message.
    """

    def __init__(self) -> None:
        self.open: dict[str, Message] = {}
        self.used: dict[Message, float] = {}

    def receive(self, message: Message) -> None:
        """File a message. Raises Broken if it resolves no open alert, or repeats an unused command for a gap."""
        if message.kind == "uncovered" and not message.resolves:
            for earlier in self.unused():
                if replace(earlier, at=message.at, key=message.key) == message:
                    raise Broken(NO_NEWS, f"alert {message} is repeated word for word")
        if not message.resolves:
            self.open[message.key] = message
        elif self.open.pop(message.key, None) is None:
            raise Broken(RESOLUTION, f"alert {message} is resolved, but was not open")

    def unused(self) -> list[Message]:
        """Return the last messages of the open alerts whose commands the user has not run."""
        return [message for message in self.open.values() if message not in self.used]

    def forget_uses(self, before: float) -> None:
        """Let the user repeat the commands that they ran before a task failed. A failed retry sends no new message."""
        self.used = {message: at for message, at in self.used.items() if at >= before}

    def check_empty(self) -> None:
        """Raise Broken if an alert is open. Call it once all data is correct."""
        for message in self.open.values():
            raise Broken(RESOLUTION, f"alert {message} is never resolved")

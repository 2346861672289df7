"""When this member has last heard from each other one. The leader gives no work to those that have fallen quiet."""

from __future__ import annotations

from collections.abc import Callable, Collection

from agent.util.clock import loop_time


class Contacts:
    """The times of the last messages. on_return: called when a quiet member is heard again."""

    def __init__(self, quiet_s: float, members: Callable[[], Collection[int]], delay_s: Callable[[int], float]) -> None:
        """A member is quiet after `quiet_s` without a message, plus `delay_s(node)` if it has to wait for its turn."""
        self.on_return: Callable[[], None] = lambda: None
        self._quiet_s = quiet_s
        self._members = members
        self._delay_s = delay_s
        self._heard_s: dict[int, float] = {}  # including the delay

    def note(self, node: int) -> None:
        """Record a message from a member."""
        now_s = loop_time()
        before_s = self._heard_s.get(node)
        if before_s is None:  # forget those that have left (P12)
            members = self._members()
            self._heard_s = {known: at_s for known, at_s in self._heard_s.items() if known in members}
        self._heard_s[node] = now_s + self._delay_s(node)
        if before_s is not None and now_s - before_s > self._quiet_s:
            self.on_return()

    def quiet(self) -> frozenset[int]:
        """Return the members that have stopped responding. Only a leader hears from all of them."""
        since_s = loop_time() - self._quiet_s
        return frozenset(node for node, at_s in self._heard_s.items() if at_s < since_s)

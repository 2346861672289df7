"""A user who never reads `prime problems`, and types only the commands that arrive in notifications."""

from __future__ import annotations

import json

from agent.runtable.rows.notification_rows import PROBLEM_OPEN, EventKind
from tests.days.search.simulation import Simulation
from tests.days.search.stories import MINUTE

NOTIFY = [{"on": on, "channels": ["slack://#data"]} for on in ("problem", "stale", "doubtful")]
PATIENCE = 6.5  # hours; prime may hold a message back for six


class OnCall(Simulation):
    """A simulation in which all jobs subscribe to the three events, and the open alerts are the only advice."""

    def running(self, *, alerts=True):
        return super().running(alerts=True)

    def apply(self, files):
        super().apply({namespace: list(map(_subscribed, specs)) for namespace, specs in files.items()})

    def open_alerts(self):
        """Return the last message of each alert that is not resolved, those about missing data first."""
        last = {event.problem.key: event for event in self.alerts()}
        unresolved = [event for event in last.values() if event.state == PROBLEM_OPEN]
        return [event.problem for event in sorted(unresolved, key=lambda event: event.kind is EventKind.STALE)]

    def printed_commands(self, options=""):
        alerts = self.open_alerts()
        for facts in alerts:
            self.note(f"open alert: {facts.jobs} {facts.kind}: {facts.why} {facts.advice}")
        commands = list(dict.fromkeys(facts.command for facts in alerts if facts.command))
        if not commands and any("ask its owner" in facts.why for facts in alerts):
            return super().printed_commands(options)  # the owner of a dismissed day looks it up
        return commands

    def follow_advice(self, *, repairs_all=False):
        """Wait for a message, unless prime lists nothing, and type the commands of the open alerts."""
        limit = self.now + PATIENCE
        while self.now < limit and not self.open_alerts() and self.problems()["findings"]:
            self.until(self.now + 30 * MINUTE)
        return super().follow_advice()


def _subscribed(file):
    spec = json.loads(file["yaml"])
    spec["behavior"]["notify"] = NOTIFY
    return file | {"yaml": json.dumps(spec)}

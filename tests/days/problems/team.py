"""A simulated team that acts only on alerts, with the loops at their real pace."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import contextmanager

from msgspec.structs import replace

from agent.days.alerts import problem_alerts
from agent.runtable import codec
from agent.runtable import commands as c
from tests.chaos.mutants import patched
from tests.days.data import DAY
from tests.days.project import text_of
from tests.days.search import simulation
from tests.days.search.simulation import Simulation
from tests.days.search.stories import MINUTE, date_of
from tests.days.warehouse.tasks import Attempt

NIGHT = 4 * DAY + 2


class Team(Simulation):
    """Daily jobs that notify one endpoint."""

    def __init__(self, channel, events):
        super().__init__(NIGHT - 6, self._begin)
        self.failing, self.minutes, self.specs, self.heard = set(), {}, {}, {}
        self.exit_code = 1
        self.outputs = {}
        self.succeeded = Counter()
        self._notify = {"notify": [{"on": on, "channels": [f"{channel}://#data"]} for on in events]}
        if channel == "webhook":  # without the secret, nothing is delivered
            self._notify = {"webhook": [{"on": on, "endpoints": [{"url": "{{ .secret.URL }}"}]} for on in events]}

    def _begin(self, environment):
        name = environment["WORK"]
        took_ms = round(self.minutes.get(name, 1) * 60_000)
        fails = name in self.failing or f"{name}.{environment.get('PRIME_PARTITION')}" in self.failing
        return Attempt(
            took_ms, self.exit_code if fails else 0, self.outputs, lambda code: self.succeeded.update({name: not code})
        )

    def job(self, name, *above, minute=0, **keys):
        task = {"name": "container", "executor": "sim", "config": {"IMAGE": "none", "WORK": name}}
        self.specs[name] = {
            "version": 3,
            "name": name,
            "owner": "me",
            "revision": 1,
            "schedule": {"interval": f"{minute} 2 * * *", "start_date": text_of(0)},
            "dependencies": [{"job": one} for one in above],
            "task": task | {"window": {"size": "1d"}},
            "behavior": {"needs_ticks": "all", **self._notify},
            **keys,
        }

    def deploy(self):
        self.apply({"n": [{"path": f"{name}/job.yaml", "yaml": json.dumps(one)} for name, one in self.specs.items()]})

    def run(self, command):
        assert self.confirm(command) == 0, self.transcript[-5:]

    def backfill(self, first, last, options=""):
        self.run(f"prime backfill -p shop --from {date_of(first)} --to {date_of(last)} {options}")

    def news(self, minutes=10):
        self.until(self.now + minutes * MINUTE)
        rows = self.cluster.table.rows
        events = sorted((*rows.given_up.values(), *rows.events.values()), key=lambda event: event.at_ms)
        new = [event for event in events if event.id not in self.heard]
        self.heard |= {event.id: event for event in new}
        return new

    def obey(self, events):
        """Run the command of each message once, as a receiver of 0.27.0 does. Return all further messages."""
        queue, further = list(events), []
        while queue:
            event = queue.pop(0)
            if event.state == "open":
                assert not self.confirm(event.problem.command) or "unknown_problem" in self.transcript[-1]
                self.until_rest()
                new = self.news(1)
                queue += new
                further += new
        self.check_closed()
        return further

    def check_closed(self):
        tickets = set()
        for event in self.heard.values():
            (tickets.add if event.state == "open" else tickets.remove)(event.problem.key)
        assert not tickets
        assert not self.problems()["findings"]

    def fail_over(self):
        self.cluster.kill(self.cluster.leader, 60_000, power=False)

    def store_rows_of_0_27(self, rows=None, without=""):
        for key, row in list((rows or self.cluster.table.rows.announced).items()):
            old = None if key == without else replace(row, told=(), sent_ms=0, needs=None)
            self.cluster.commit(codec.encode(c.AnnounceProblem(self.cluster.now(), key, old)))


@contextmanager
def team_of(channel="slack", events=("problem", "stale", "doubtful")):
    team = Team(channel, events)
    with patched([(simulation, "ALERT_LOOK_S", problem_alerts.LOOK_S)]), team.running(alerts=True):
        yield team


def states(events):
    return Counter(event.state for event in events)

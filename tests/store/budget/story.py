"""One seed's story: teams fill an agent's disk, and the oracle checks each decision of the disk budget."""

import random
from collections import Counter

from agent.store import disk_budget
from agent.store.disk_budget import Demand, Folder, Snapshot
from agent.util.value_file import Held, Kind
from tests.store.budget.oracle import MIB, RUNS_NEED, Decision, Item, check, size_of

STEPS = 150
DEMANDS = {"none": Demand.NO_READER, "done": Demand.SPENT, "failed": Demand.OPEN, "scheduled": Demand.AWAITED}


def held(item):
    run = "" if item.run == "none" else f"run-{item.number}"
    origin = "shop", item.team, f"{item.team}-{item.number % 3}", run
    return Held(f"{item.number:032x}", *origin, item.number, item.number, item.size, kind=Kind(item.kind))


def folder(item):
    ended_ms = item.number if item.run == "finished" else None
    return Folder(f"{item.number:x}", "shop", item.team, "fetch", item.size, ended_ms, item.has_success)


class Story:
    """counts: how often each kind of thing happened."""

    def __init__(self, seed, log=lambda _line: None):
        self._random = draw = random.Random(seed)
        self._log = log
        self._disk = draw.choice([120, 200, 400, 1200]) * MIB
        self._values_max = draw.choice([20, 60, 150, 400, 10240]) * MIB
        self._other_files = 0
        self._items = []
        self._number = 0
        self.counts = Counter()
        self._teams = ["ads", "pay", "ops", "web"][: draw.randint(2, 4)]
        self._largest_file = {team: draw.choice([1, 3, 12, 40]) * MIB for team in self._teams}
        self._readers = {team: draw.choice([["none"], ["none"], ["done"], [*DEMANDS]]) for team in self._teams}
        habits = [self.result, self.upload, self.artifact, self.workspace]
        self._actions = [(habit, team) for habit in habits for team in self._teams]
        self._actions += [(action, "") for action in (self.start, self.finish, self.sweep, self.other_files)]
        self._weights = [draw.choice([0, 1, 1, 8]) if team else draw.choice([1, 4]) for _action, team in self._actions]

    def play(self):
        """Raise BrokenRule at the first wrong decision."""
        self._log(f"disk {self._disk}, values-max {self._values_max}")
        for action, team in self._random.choices(self._actions, self._weights, k=STEPS):
            action(*([team] if team else []))
            if self._free < RUNS_NEED:
                self._make_room_for_runs()

    # -- what teams do -------------------------------------------------------------------------------------------------

    def result(self, team):
        run = self._random.choice(["finished"] * 4 + ["unfinished"])
        self._store(self._item(team, "result", run=run, reader=self._random.choice(self._readers[team])))

    def upload(self, team):
        self._store(self._item(team, "upload", run="none"))

    def artifact(self, team):
        self._store(self._item(team, "artifact"))

    def workspace(self, team):
        run = self._random.choice(["finished", "finished", "unfinished"])
        item = self._item(team, "workspace", run=run, has_success=self._random.random() < 0.4)
        item.size = min(item.size, self._free)
        self._items.append(item)

    def start(self):
        """Start a run with an upload, or retry a finished run."""
        if idle := [item for item in self._items if item.run != "unfinished" and item.kind != "artifact"]:
            item = self._random.choice([item for item in idle if item.run == "none"] or idle)
            item.run = "unfinished"
            if item.kind != "workspace":
                self._keep_limits(self._decision("inputs", input_bytes=item.size))

    def finish(self):
        for item in self._items:
            if item.run == "unfinished" and self._random.random() < 0.5:
                item.run = "finished"

    def sweep(self):
        self._keep_limits(self._decision("sweep"))

    def other_files(self):
        """Let logs and the history grow or shrink."""
        change = self._random.randint(-self._disk // 8, self._disk // 8)
        self._other_files = max(0, self._other_files + min(change, self._free))

    def _item(self, team, kind, **keys):
        self._number += 1
        return Item(self._number, team, kind, self._random.randint(1, self._largest_file[team]), **keys)

    # -- what prime decides --------------------------------------------------------------------------------------------

    @property
    def _free(self):
        return self._disk - self._other_files - size_of(self._items)

    def _snapshot(self):
        values = {held(item): item for item in self._items if item.kind != "workspace"}
        needed = {value.id for value, item in values.items() if item.is_needed}
        wanted = {
            value.id: DEMANDS[item.reader] if item.kind == "result" else Demand.OPEN
            for value, item in values.items()
            if not (item.is_needed or item.ranks_low)
        }
        folders = [folder(item) for item in self._items if item.kind == "workspace"]
        sizes = self._values_max, self._free, self._disk
        return Snapshot(*sizes, [*values], (), folders, lambda value: value.id in needed, wanted)

    def _decision(self, occasion, **keys):
        ratio = max(disk_budget.usage_ratios(self._snapshot()).values())
        return Decision(occasion, [*self._items], self._free, self._values_max, ratio, **keys)

    def _carry_out(self, decision, make_plan):
        """Delete the workspaces of a plan and plan again, as an agent does."""
        while (plan := make_plan(self._snapshot())).folders:
            self._delete(decision, [found.name for found in plan.folders])
        self._delete(decision, [value.id for value in plan.values])
        decision.is_refused = plan.refusal is not None

    def _delete(self, decision, names):
        numbers = {int(name, 16) for name in names}
        decision.deleted += [item for item in self._items if item.number in numbers]
        self._items = [item for item in self._items if item.number not in numbers]

    def _store(self, new):
        decision = self._decision("value", new=new)
        self._carry_out(decision, lambda snapshot: disk_budget.plan_for_value(snapshot, held(new)))
        self._judge(decision)
        if not decision.is_refused:
            self._items.append(new)

    def _keep_limits(self, decision):
        self._carry_out(decision, lambda snapshot: disk_budget.plan_for_limits(snapshot, decision.input_bytes))
        self._judge(decision)

    def _make_room_for_runs(self):
        decision = self._decision("full")
        self._carry_out(decision, disk_budget.plan_for_limits)
        for found in disk_budget.folders_for_runs(self._snapshot().folders):
            if self._free < RUNS_NEED:
                self._delete(decision, [found.name])
        self._judge(decision)

    def _judge(self, decision):
        outcome = f"{'rejected, ' if decision.is_refused else ''}deleted {decision.deleted}"
        self._log(f"{decision.occasion} {decision.new or decision.input_bytes} with {decision.free} free: {outcome}")
        self.counts["rejected values"] += decision.is_refused
        for item in decision.deleted:
            self.counts[f"evicted {'resumable ' if item.has_success else ''}{item.kind}s"] += 1
            self.counts["yielded results"] += item.kind == "result" and bool(decision.new and decision.new.ranks_low)
        check(decision)

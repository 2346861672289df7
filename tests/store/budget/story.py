"""One seed's story: teams fill an agent's disk, and the oracle checks each decision of the disk budget."""

import random
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace

from agent.store import disk_budget
from agent.store.disk_budget import Demand, Folder, Snapshot
from agent.util.value_file import Held, Kind
from tests.framework.small_disk import small_disk
from tests.store.budget.disks import PAGE, CheckedDisk, ModelDisk
from tests.store.budget.oracle import MIB, RUNS_NEED, WORKING, Decision, Item, check

STEPS = 150
DEMANDS = {"none": Demand.NO_READER, "done": Demand.SPENT, "failed": Demand.OPEN, "scheduled": Demand.AWAITED}


def held(item):
    run = "" if item.run == "none" else f"run-{item.number}"
    origin = "shop", item.team, f"{item.team}-{item.number % 3}", run
    return Held(f"{item.number:032x}", *origin, item.number, item.number, item.size, kind=Kind(item.kind))


def folder(item):
    ended_ms = item.number if item.run == "finished" else None
    return Folder(f"{item.number:x}", "shop", item.team, "fetch", item.size, ended_ms, item.has_success)


def file_of(item):
    return f"workspaces/{item.number}" if item.kind == "workspace" else f"values/{held(item).id}"


def attempt_of(item):
    return f"attempts/{item.number}"


class Story:
    """counts: how often each kind of thing happened. make_disk: returns an empty disk of a size."""

    def __init__(self, seed, log=lambda _line: None, make_disk=ModelDisk):
        self._random = draw = random.Random(seed)
        self._log = log
        self._disk = make_disk(draw.choice([120, 200, 400, 1200]) * MIB)
        self._values_max = draw.choice([20, 60, 150, 400, 10240]) * MIB
        self._other_files = 0
        self._disk.write("logs/all", 0)
        self._items = []
        self._ending = []  # the results whose attempt has yet to end
        self._ended = []  # those whose ended attempt still has its folder, oldest first
        self._number = 0
        self.counts = Counter()
        self._teams = ["ads", "pay", "ops", "web"][: draw.randint(2, 4)]
        self._largest_file = {team: draw.choice([PAGE, MIB, 3 * MIB, 12 * MIB, 40 * MIB]) for team in self._teams}
        self._readers = {team: draw.choice([["none"], ["none"], ["done"], [*DEMANDS]]) for team in self._teams}
        habits = [self.result, self.upload, self.artifact, self.workspace]
        self._actions = [(habit, team) for habit in habits for team in self._teams]
        chores = self.start, self.finish, self.sweep, self.other_files, self.end_attempts, self.clean_up
        self._actions += [(action, "") for action in chores]
        self._weights = [draw.choice([0, 1, 1, 8]) if team else draw.choice([1, 4]) for _action, team in self._actions]

    def play(self):
        """Raise BrokenRule at the first wrong decision."""
        self._log(f"disk {self._disk.size}, values-max {self._values_max}")
        for action, team in self._random.choices(self._actions, self._weights, k=STEPS):
            action(*([team] if team else []))
            if self._free < RUNS_NEED:
                self._make_room_for_runs()

    # -- what teams do -------------------------------------------------------------------------------------------------

    def result(self, team):
        run = self._random.choice(["finished"] * 4 + ["unfinished"])
        item = self._item(team, "result", run=run, reader=self._random.choice(self._readers[team]))
        if item.size > self._free or self._random.random() < 0.3:  # another agent sends it
            self._store(item)
            return
        self._disk.write(attempt_of(item), item.size)
        item.is_linked = True
        self._store(item)
        self._ending.append(item)
        if self._random.random() < 0.8:
            self.end_attempts()

    def end_attempts(self):
        for item in self._ending:
            item.is_linked = False
        self._ended += self._ending
        self._ending = []

    def clean_up(self):
        """Let `keep-ended` pass."""
        self._remove_attempts(len(self._ended))

    def _remove_attempts(self, count):
        for item in self._ended[:count]:
            self._disk.remove(attempt_of(item))
        del self._ended[:count]

    def upload(self, team):
        self._store(self._item(team, "upload", run="none"))

    def artifact(self, team):
        self._store(self._item(team, "artifact"))

    def workspace(self, team):
        run = self._random.choice(["finished", "finished", "unfinished"])
        item = self._item(team, "workspace", run=run, has_success=self._random.random() < 0.4)
        item.size = min(item.size, self._free)
        self._disk.write(file_of(item), item.size)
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
        pages = self._disk.size // 8 // PAGE
        change = PAGE * self._random.randint(-pages, pages)
        self._other_files = max(0, self._other_files + min(change, self._free))
        self._disk.write("logs/all", self._other_files)

    def _item(self, team, kind, **keys):
        self._number += 1
        size = PAGE * self._random.randint(1, self._largest_file[team] // PAGE)
        return Item(self._number, team, kind, size, **keys)

    # -- what prime decides --------------------------------------------------------------------------------------------

    @property
    def _free(self):
        return self._disk.free

    def _free_without(self, new):
        """Return the free space without the file that a new value's task has written."""
        return self._free + (new.size if new and new.is_linked else 0)

    def _snapshot(self, new=None, input_bytes=0):
        values = {held(item): item for item in self._items if item.kind != "workspace"}
        needed = {value.id for value, item in values.items() if item.is_needed}
        wanted = {
            value.id: DEMANDS[item.reader] if item.kind == "result" else Demand.OPEN
            for value, item in values.items()
            if not (item.is_needed or item.ranks_low)
        }
        folders = [folder(item) for item in self._items if item.kind == "workspace"]
        sizes = self._values_max, self._free_without(new), self._disk.size
        snapshot = Snapshot(*sizes, [*values], (), folders, lambda value: value.id in needed, wanted, len(self._ended))
        if snapshot.disk_shortage(new.size if new else input_bytes) <= 0:
            return snapshot
        return replace(snapshot, shared=self._disk.shared([value.id for value in values]))

    def _decision(self, occasion, new=None, **keys):
        ratio = max(disk_budget.usage_ratios(self._snapshot(new)).values())
        return Decision(occasion, [*self._items], self._free_without(new), self._values_max, ratio, new, **keys)

    def _carry_out(self, decision, make_plan):
        """Delete the attempts' folders or the workspaces of a plan and plan again, as an agent does."""
        while (plan := make_plan(self._snapshot(decision.new, decision.input_bytes))).attempts or plan.folders:
            free = self._free
            self._remove_attempts(plan.attempts)
            decision.removed_attempts += plan.attempts
            decision.freed_by_attempts += self._free - free
            self._delete(decision, [found.name for found in plan.folders])
        self._delete(decision, [value.id for value in plan.values])
        decision.is_refused = plan.refusal is not None

    def _delete(self, decision, names):
        numbers = {int(name, 16) for name in names}
        free = self._free
        for item in [item for item in self._items if item.number in numbers]:
            self._disk.remove(file_of(item))
            self._items.remove(item)
            decision.deleted.append(item)
        decision.freed += self._free - free

    def _store(self, new):
        decision = self._decision("value", new)
        self._carry_out(decision, lambda snapshot: disk_budget.plan_for_value(snapshot, held(new)))
        self._judge(decision)
        if decision.is_refused:
            return
        self._items.append(new)
        if new.is_linked:
            self._disk.link(attempt_of(new), held(new).id)
        else:
            self._disk.write(file_of(new), new.size)

    def _keep_limits(self, decision):
        self._carry_out(decision, lambda snapshot: disk_budget.plan_for_limits(snapshot, decision.input_bytes))
        self._judge(decision)

    def _make_room_for_runs(self):
        decision = self._decision("full")
        self._carry_out(decision, disk_budget.plan_for_limits)
        for found in disk_budget.folders_for_runs(self._snapshot().folders):
            if self._free < WORKING:
                self._delete(decision, [found.name])
        if self._free < WORKING:
            self._carry_out(decision, disk_budget.last_resort)
        self._judge(decision)

    def _judge(self, decision):
        outcome = f"{'rejected, ' if decision.is_refused else ''}deleted {decision.deleted}"
        self._log(f"{decision.occasion} {decision.new or decision.input_bytes} with {decision.free} free: {outcome}")
        self.counts["rejected values"] += decision.is_refused
        self.counts["evicted attempts"] += decision.removed_attempts
        decision.has_ended_attempts = bool(self._ended)
        for item in decision.deleted:
            self.counts[f"evicted {'resumable ' if item.has_success else ''}{item.kind}s"] += 1
            self.counts["yielded results"] += item.kind == "result" and bool(decision.new and decision.new.ranks_low)
        check(decision)


def play_on_real_disk(seed, folder):
    """Play a story with real files and hard links on a tmpfs, and return its counts. Needs root."""
    with ExitStack() as stack:
        story = Story(seed, make_disk=lambda size: CheckedDisk(stack.enter_context(small_disk(folder, size // MIB))))
        story.play()
    return story.counts

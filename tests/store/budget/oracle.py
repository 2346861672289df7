"""The rules of docs/reference/disk-budget.md, as checks of one decision. This file imports nothing from prime."""

from collections import Counter
from dataclasses import dataclass, field

MIB = 2**20
RESERVE = 64 * MIB  # of a disk of up to 1280 MiB
RUNS_NEED = 24 * MIB


class BrokenRule(AssertionError):
    """A decision broke a rule. The first argument names the rule."""


@dataclass(eq=False)
class Item:
    """Something on the disk.

    kind: result, upload, artifact or workspace.
    run: none (an upload that no run has used), unfinished or finished.
    reader: of a result: none, done, failed or scheduled.
    """

    number: int
    team: str
    kind: str
    size: int
    run: str = "finished"
    reader: str = "none"
    has_success: bool = False

    @property
    def is_needed(self):
        return self.run == "unfinished" and self.kind != "artifact"

    @property
    def is_unread(self):
        return self.kind == "result" and self.reader in ("none", "done") and not self.is_needed

    @property
    def ranks_low(self):
        return self.kind == "artifact" or self.run == "none"


def size_of(items):
    return sum(item.size for item in items)


@dataclass
class Decision:
    """What was on the disk, what was asked, and what prime did.

    occasion: value (`new` arrives), sweep, inputs (an attempt needs `input_bytes`) or full (runs would be rejected).
    """

    occasion: str
    items: list[Item]
    free: int
    values_max: int
    highest_ratio: float
    new: Item | None = None
    input_bytes: int = 0
    deleted: list[Item] = field(default_factory=list)
    is_refused: bool = False

    @property
    def arriving(self):
        return [self.new] if self.new else []

    @property
    def values(self):
        return [item for item in (*self.items, *self.arriving) if item.kind != "workspace"]

    @property
    def disk_lacks(self):
        return RESERVE + size_of(self.arriving) + self.input_bytes - self.free

    @property
    def quota_lacks(self):
        return size_of(self.values) - self.values_max

    @property
    def has_too_many_artifacts(self):
        is_artifact = self.new is not None and self.new.kind == "artifact"
        return is_artifact and size_of(item for item in self.values if item.kind == "artifact") > self.values_max // 2

    @property
    def deleted_values(self):
        return [item for item in self.deleted if item.kind != "workspace"]

    def dead_workspaces(self, *, has_success):
        finished = (item for item in self.items if item.kind == "workspace" and item.run == "finished")
        return [item for item in finished if item.has_success == has_success]

    def use_by_team(self):
        use = Counter()
        for item in self.values:
            use[item.team] += item.size
        return use


def require(condition, rule):
    if not condition:
        raise BrokenRule(rule)


def check(decision):
    """Raise BrokenRule unless a decision follows every rule."""
    require(not any(item.is_needed for item in decision.deleted), "what an unfinished run needs stays")
    _check_limits(decision)
    _check_workspaces(decision)
    _check_fairness(decision)
    _check_alert(decision)


def _check_limits(decision):
    is_short = decision.disk_lacks > 0 or decision.quota_lacks > 0 or decision.has_too_many_artifacts
    require(is_short or not (decision.deleted or decision.is_refused), "nothing goes while everything fits")
    fits_disk = size_of(decision.deleted) >= decision.disk_lacks
    fits_quota = size_of(decision.deleted_values) >= decision.quota_lacks
    if decision.is_refused:
        is_harmless = all(item.kind == "workspace" and not item.has_success for item in decision.deleted)
        require(is_harmless, "a rejected value displaces nothing of worth")
    elif decision.occasion == "value":
        require(fits_disk and fits_quota, "an accepted value fits")
    elif decision.occasion == "sweep" and not (fits_disk and fits_quota):
        require(all(item.is_needed or item in decision.deleted for item in decision.values), "a sweep frees all it can")
    elif decision.occasion == "full" and decision.free + size_of(decision.deleted) < RUNS_NEED:
        require(all(item.is_needed or item in decision.deleted for item in decision.items), "runs get all the room")


def _check_workspaces(decision):
    failed = decision.dead_workspaces(has_success=False)
    resumable = decision.dead_workspaces(has_success=True)
    has_lost_any = any(item in decision.deleted for item in failed + resumable)
    require(decision.disk_lacks > 0 or not has_lost_any, "workspaces go only for the disk")
    is_failed_left = any(item not in decision.deleted for item in failed)
    if is_failed_left and decision.quota_lacks <= 0 and not decision.has_too_many_artifacts:
        require(not (decision.deleted_values or decision.is_refused), "failed workspaces go before any value")
    if any(item in decision.deleted for item in resumable):
        require(not is_failed_left, "failed workspaces go before resumable ones")
        require(_would_reject_a_run(decision, size_of(failed)), "resumable workspaces go only for runs")


def _would_reject_a_run(decision, failed_bytes):
    stored = [item for item in decision.values if item is not decision.new and not item.is_needed]
    if decision.occasion == "full":
        return decision.free + failed_bytes + size_of(stored) < RUNS_NEED
    if decision.occasion == "inputs":
        return failed_bytes + size_of(stored) < decision.disk_lacks
    if decision.occasion == "value" and decision.new.run == "none":
        own = [item for item in stored if item.kind == "upload" and item.team == decision.new.team]
        displaceable = [item for item in stored if item.kind == "artifact" or (item in own and item.run == "finished")]
        return failed_bytes + size_of(displaceable) < decision.disk_lacks
    return False


def _check_fairness(decision):
    if not decision.values or decision.has_too_many_artifacts:
        return
    use = decision.use_by_team()
    largest, most = use.most_common(1)[0]
    tenth = decision.values_max // 10
    lacks = max(decision.disk_lacks, decision.quota_lacks)
    files = [item for item in decision.values if item.kind != "result" and item.team != largest]
    unread = [item for item in decision.items if item.team == largest and item.is_unread]
    # The lead must last, or the teams change places in the middle of the decision.
    is_clearly_largest = all(most - size_of(decision.deleted_values) > use[team] for team in use if team != largest)
    if is_clearly_largest and size_of(files) <= tenth and size_of(unread) >= lacks:
        lost = decision.deleted + (decision.arriving if decision.is_refused else [])
        require(not any(item in files for item in lost), "no team denies space to a smaller one")
    if decision.new is not None and decision.new.ranks_low:
        _check_yielded_results(decision, largest if is_clearly_largest else None, tenth)


def _check_yielded_results(decision, largest, tenth):
    results = [item for item in decision.deleted if item.kind == "result"]
    require(all(item.is_unread for item in results), "a file displaces no result with a reader")
    yielded = [item for item in results if item.reader == "none"]
    if not yielded or largest is None:
        return
    require({item.team for item in yielded} == {largest}, "only the largest team yields")
    kept = [item for item in decision.items if item.team == largest and item.is_unread and item not in results]
    newest = max(yielded, key=lambda item: item.number)
    require(all(item.number > newest.number for item in kept), "the oldest results yield first")
    was_lacking = max(0, decision.disk_lacks - decision.new.size, decision.quota_lacks - decision.new.size)
    files = [item for item in decision.items if item.kind == "upload" and item.team != largest and item.is_needed]
    left_of_tenth = max(0, tenth - size_of(files))
    require(size_of(yielded) - newest.size < left_of_tenth + was_lacking, "at most a tenth yields")


def _check_alert(decision):
    """One large file can jump from below the alert's threshold to the limit, so only small ones count."""
    disk_budget = size_of(decision.items) + max(0, decision.free - RESERVE)
    is_small = 5 * (size_of(decision.arriving) + decision.input_bytes) <= min(decision.values_max // 2, disk_budget)
    if decision.deleted and is_small:
        require(decision.highest_ratio > 0.8, "the alert comes before an eviction")

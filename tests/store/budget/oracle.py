"""The rules of docs/reference/disk-budget.md, as checks of one decision. This file imports nothing from prime."""

from collections import Counter
from dataclasses import dataclass, field

MIB = 2**20
RESERVE = 64 * MIB  # of a disk of up to 1280 MiB
RUNS_NEED = 24 * MIB
WORKING = 32 * MIB  # with which a full agent accepts runs again


class BrokenRule(AssertionError):
    """A decision broke a rule. The first argument names the rule."""


@dataclass(eq=False)
class Item:
    """Something on the disk.

    kind: result, upload, artifact or workspace.
    run: none (an upload that no run has used), unfinished or finished.
    reader: of a result: none, done, failed or scheduled.
    is_linked: the folder of an attempt that has not ended has a hard link to it.
    """

    number: int
    team: str
    kind: str
    size: int
    run: str = "finished"
    reader: str = "none"
    has_success: bool = False
    is_linked: bool = False

    @property
    def can_go(self):
        return not (self.is_needed or self.is_linked)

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
    freed: the bytes that the disk really gained from `deleted`.
    has_ended_attempts: some still have their folder afterwards.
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
    freed: int = 0
    removed_attempts: int = 0
    freed_by_attempts: int = 0
    has_ended_attempts: bool = False

    @property
    def arriving(self):
        return [self.new] if self.new else []

    @property
    def values(self):
        return [item for item in (*self.items, *self.arriving) if item.kind != "workspace"]

    @property
    def disk_lacks(self):
        """The bytes that the disk lacks once the ended attempts have given way."""
        return RESERVE + size_of(self.arriving) + self.input_bytes - self.free - self.freed_by_attempts

    @property
    def is_only_for_disk(self):
        return self.quota_lacks <= 0 and not self.has_too_many_artifacts

    @property
    def spent(self):
        return [item for item in self.items if item.is_unread and item.can_go and item.reader == "done"]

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
    if any(item.is_needed for item in decision.deleted):
        lacks = decision.disk_lacks - RESERVE + WORKING
        is_last_resort = decision.occasion == "full" and size_of(item for item in decision.items if item.can_go) < lacks
        require(is_last_resort, "what an unfinished run needs stays while the agent can work")
    _check_links(decision)
    _check_limits(decision)
    _check_workspaces(decision)
    _check_files(decision)
    _check_fairness(decision)
    _check_alert(decision)


def _check_links(decision):
    if decision.removed_attempts:
        require(decision.disk_lacks + decision.freed_by_attempts > 0, "ended attempts go only for the disk")
    if decision.is_only_for_disk:
        require(decision.freed == size_of(decision.deleted), "what is evicted frees its space")
    if decision.disk_lacks > 0 and not decision.has_too_many_artifacts:
        require(not decision.has_ended_attempts, "ended attempts go first")


def _check_limits(decision):
    is_short = decision.disk_lacks > 0 or decision.quota_lacks > 0 or decision.has_too_many_artifacts
    require(is_short or not (decision.deleted or decision.is_refused), "nothing goes while everything fits")
    fits_disk = decision.freed >= decision.disk_lacks
    fits_quota = size_of(decision.deleted_values) >= decision.quota_lacks
    worth = [item for item in decision.deleted if item.kind != "workspace" or item.has_success]
    most = size_of(item for item in decision.items if item.can_go)
    if decision.is_refused:
        require(not worth, "a rejected value displaces nothing of worth")
    elif decision.occasion == "value":
        require(fits_disk and fits_quota, "an accepted value fits")
    elif decision.occasion == "full":
        lacks = decision.disk_lacks - RESERVE + WORKING
        most = size_of(
            item for item in decision.items if item.can_go or not (item.is_linked or item.kind == "workspace")
        )
        require(decision.freed >= lacks or most < lacks, "runs get all the room")
        require(decision.freed >= lacks or not decision.deleted_values, "no value goes in vain")
    else:
        require(fits_quota, "a sweep keeps values-max")
        require(fits_disk or most < decision.disk_lacks, "a sweep frees enough if it can")
        has_reserve = decision.freed >= decision.disk_lacks - decision.input_bytes
        require(has_reserve or not (worth and decision.is_only_for_disk), "nothing of worth goes in vain")


def _check_workspaces(decision):
    failed = decision.dead_workspaces(has_success=False)
    resumable = decision.dead_workspaces(has_success=True)
    has_lost_any = any(item in decision.deleted for item in failed + resumable)
    require(decision.disk_lacks > 0 or not has_lost_any, "workspaces go only for the disk")
    is_failed_left = any(item not in decision.deleted for item in failed)
    if is_failed_left and decision.is_only_for_disk:
        require(not (decision.deleted_values or decision.is_refused), "failed workspaces go before any value")
    if any(item in decision.deleted for item in resumable):
        require(not is_failed_left, "failed workspaces go before resumable ones")
        require(size_of(failed + decision.spent) < decision.disk_lacks, "spent values go before resumable workspaces")
        protected = _of_smaller_teams(decision, resumable)
        require(
            not any(item in decision.deleted for item in protected), "no new value takes a smaller team's workspace"
        )


def _of_smaller_teams(decision, workspaces):
    """Return the workspaces of the teams that store less than the new value's, whatever is deleted."""

    def use(team, without=()):
        return size_of(
            item for item in (*decision.items, *decision.arriving) if item.team == team and item not in without
        )

    return [item for item in workspaces if decision.new and use(item.team) < use(decision.new.team, decision.deleted)]


def _check_files(decision):
    """Uploads and artifacts cannot be recomputed, so none goes if the rest of the decision could spare it."""
    files = [item for item in decision.deleted_values if item.kind != "result"]
    if not files or not decision.is_only_for_disk or decision.occasion == "full":
        return
    workspaces = decision.dead_workspaces(has_success=True)
    own = [item for item in workspaces if decision.new is None or item.team == decision.new.team]
    left = [item for item in (*own, *decision.spent) if item not in decision.deleted]
    room = decision.freed - decision.disk_lacks + size_of(left)
    require(all(item.size > room for item in files), "what can be recomputed goes first")


def _check_fairness(decision):
    if not decision.values or decision.has_too_many_artifacts:
        return
    use = decision.use_by_team()
    largest, most = use.most_common(1)[0]
    tenth = decision.values_max // 10
    lacks = max(decision.disk_lacks, decision.quota_lacks)
    files = [item for item in decision.values if item.kind != "result" and item.team != largest]
    unread = [item for item in decision.items if item.team == largest and item.is_unread]
    if decision.disk_lacks > 0:
        unread = [item for item in unread if item.can_go]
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
    kept = [item for item in kept if item.can_go]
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

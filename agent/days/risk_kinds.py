"""The risks of running a tick. Scripts match their values, which the JSON repair plan reports as `risk`."""

from __future__ import annotations

from agent.util.phrases import Phrase


class RiskKind(Phrase):
    """What a run can damage, or why a tick runs only if the request names it."""

    DUPLICATES = "a task that appends doubles its rows", "an append-only task writes duplicate rows"
    OLDER = "an old day may replace newer data"
    REFRESH = "a refresh loses rows", "a full refresh drops rows missing from the source"
    CANCELLED = "an operator has cancelled it", "an operator cancelled it"
    DISMISSED = "an operator has dismissed it", "an operator dismissed it"
    OVERLAP_CANCELLED = "a later run has cancelled it (behavior.overlap), perhaps halfway"
    RESTORED = "it may have run before the cluster was restored"
    LATE = "its job forbids a late start (behavior.start_within)"
    FAILED_ELSEWHERE = "another scheduler ran it, and may run it again"
    LOST = "its run was lost, and may have finished or may still be at work"
    EDITED_FILES = "its task did its work, and then failed because it had changed the job's files"

    @property
    def short_text(self) -> str:
        """The display text for a tick's row in a plan."""
        return {RiskKind.CANCELLED: "it was cancelled", RiskKind.DISMISSED: "it was dismissed"}.get(self, self.text)

"""What a run is told if its event's file has changed. Both its agent and its watcher can notice that."""

from __future__ import annotations

from agent.jobspec.check_names import Check


def changed_message(shown_path: str) -> str:
    """Return why a run has failed whose file changed while it worked."""
    problem = f"{shown_path} changed during the run, which may have read an incomplete or different version"
    cure = "check the run's data, and move the file back if the run has archived it"
    return f"{problem}; {cure}. If the job itself edits the file, set `allow: [{Check.CHANGED_FILE}]`"

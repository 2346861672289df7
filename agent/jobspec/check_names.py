"""The names of the checks that a job can silence with `allow` (docs/editions.md#named-checks).

To add a check, name it here and create its warnings with `advisory`. Before a job is applied, `checks/review.py` drops
the warnings that it allows, and turns those that its edition forbids into errors. A check that runs during an attempt
asks `is_allowed` instead.
"""

from __future__ import annotations

from enum import StrEnum

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import JobSpec


class Check(StrEnum):
    """A named check. Jobs store these names, so a released one is never removed."""

    NOT_EXPANDED = "not_expanded"
    UNQUOTED = "unquoted"
    IGNORED_SETTING = "ignored_setting"
    SILENT_ALERT = "silent_alert"
    DROPPED_EVENTS = "dropped_events"
    LOST_TICKS = "lost_ticks"
    SHARED_ITEMS = "shared_items"
    COMPARISON = "comparison"
    IGNORED_EVENT = "ignored_event"
    REMOVED_VARIABLE = "removed_variable"
    REPLACED_DEFAULT = "replaced_default"
    PRINTED_LIST = "printed_list"
    TIME_COMPARISON = "time_comparison"
    IGNORED_FAILURE = "ignored_failure"
    MISSING_WORKDIR = "missing_workdir"
    UNSEEN_ARTIFACTS = "unseen_artifacts"
    UNORDERED_STEPS = "unordered_steps"
    UNCONVERTED_ITEM = "unconverted_item"
    MISSING_REPOSITORY = "missing_repository"
    UNSENT_DOTENV = "unsent_dotenv"
    UNSENT_FILE = "unsent_file"
    LOCKED_PARAMS = "locked_params"
    BATCH_WINDOW = "batch_window"
    OVERLAPPING_RUNS = "overlapping_runs"
    EVENT_DEPENDENCY = "event_dependency"
    LATE_EVENTS = "late_events"

    # Checked during a run
    EDITED_FILES = "edited_files"
    NEW_FILES = "new_files"
    OLD_FILES = "old_files"
    UNSAVED_STATE = "unsaved_state"
    MISSING_VALUE = "missing_value"


def is_allowed(job: JobSpec, check: str) -> bool:
    """Return whether a job silences a check."""
    return check in (job.allow or ())


def advisory(check: Check, key: str, message: str, hint: str = "") -> Problem:
    """Return a check's warning about a key of a job. `relocate` finds the key's file and line."""
    return Problem("", 1, 1, key, message, Severity.WARNING, hint=hint, check=check, advisory=True)

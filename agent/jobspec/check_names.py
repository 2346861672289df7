"""The names of the checks that a job can silence with `allow` (docs/reference/checks.md).

To add a check, name it here and create its warnings with `warning_of`. Before a job is applied, `checks/review.py`
drops the warnings that it allows, and turns those of REJECTING into errors. A check that runs during an attempt asks
`is_allowed` instead.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.jobspec import JobSpec


class Check(StrEnum):
    """A named check. Jobs list these names in `allow`, so the name of a deleted check moves to RETIRED."""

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
    EMPTY_WINDOW = "empty_window"
    LOST_BRACES = "lost_braces"
    WRONG_FOLDER = "wrong_folder"
    IGNORED_FAILURE = "ignored_failure"
    CHANGED_VALUE = "changed_value"
    SECRET_IN_ARGS = "secret_in_args"  # noqa: S105  the name of a check
    UNSEEN_ARTIFACTS = "unseen_artifacts"
    UNORDERED_STEPS = "unordered_steps"
    MISSING_REPOSITORY = "missing_repository"
    UNSENT_DOTENV = "unsent_dotenv"
    UNSENT_FILE = "unsent_file"
    LOCKED_PARAMS = "locked_params"
    BATCH_WINDOW = "batch_window"
    EVENT_DEPENDENCY = "event_dependency"
    LATE_EVENTS = "late_events"
    DLT_FOLDER = "dlt_folder"
    DLT_CURSOR = "dlt_cursor"

    # Checked during a run
    INNER_FAILURE = "inner_failure"
    BACKGROUND_PROCESSES = "background_processes"
    MASKED_ARTIFACTS = "masked_artifacts"
    CHANGED_FILE = "changed_file"
    EDITED_FILES = "edited_files"
    EMPTY_SELECTOR = "empty_selector"
    TEXT_TIMESTAMPS = "text_timestamps"
    NEW_FILES = "new_files"
    OLD_FILES = "old_files"
    UNSAVED_STATE = "unsaved_state"


REJECTING: Final = frozenset(
    {
        Check.NOT_EXPANDED,
        Check.UNQUOTED,
        Check.IGNORED_SETTING,
        Check.SILENT_ALERT,
        Check.DROPPED_EVENTS,
        Check.EVENT_DEPENDENCY,
        Check.LOST_TICKS,
        Check.SHARED_ITEMS,
        Check.BATCH_WINDOW,
        Check.DLT_FOLDER,
        Check.DLT_CURSOR,
        Check.COMPARISON,
        Check.IGNORED_EVENT,
        Check.REMOVED_VARIABLE,
        Check.WRONG_FOLDER,
        Check.IGNORED_FAILURE,
        Check.CHANGED_VALUE,
        Check.SECRET_IN_ARGS,
        Check.UNORDERED_STEPS,
        Check.UNSENT_DOTENV,
        Check.UNSENT_FILE,
        Check.NEW_FILES,
        Check.EMPTY_WINDOW,
        Check.LOST_BRACES,
    }
)
"""The checks that reject a job instead of warning, unless it lists them in `allow`."""
RETIRED: Final = frozenset(
    {
        "missing_value",
        "missing_workdir",
        "overlapping_runs",
        "printed_list",
        "replaced_default",
        "time_comparison",
        "unconverted_item",
    }
)
"""The names that `allow` accepts without effect."""


def is_allowed(job: JobSpec, check: str) -> bool:
    """Return whether a job silences a check."""
    return check in (job.allow or ())


def warning_of(check: Check, key: str, message: str, hint: str = "") -> Problem:
    """Return a check's warning about a key of a job. `relocate` finds the key's file and line."""
    return Problem("", 1, 1, key, message, Severity.WARNING, hint=hint, check=check)

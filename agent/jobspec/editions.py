"""The rules that each edition turns on (docs/editions.md).

A default that has been released cannot change, so a safer one becomes a rule of the next edition. Other modules ask
`rules_of(job)` for the rule that they implement, and never compare editions. A released row is frozen, including what
its checks detect: a wider check gets a new name, and only warns until the next edition.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from agent.jobspec.check_names import Check
from agent.jobspec.jobspec import Edition, JobSpec, WindowSpec
from agent.jobspec.timing.window import NO_TRUNCATION

JOB_VARIABLES: Final = {"PROJECT": "PRIME_PROJECT", "NAMESPACE": "PRIME_NAMESPACE", "JOB_NAME": "PRIME_JOB"}
"""The environment variables that `frees_variable_names` always frees, each with its replacement."""
WINDOW_DATES: Final = ("START_DATE", "END_DATE")
"""Those that it frees in a run without a window."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """The rules of one edition. The defaults are the behaviour of a job without an edition.

    Attributes:
        strict_shell: a shell script without `#!` runs in bash, and stops at its first failing command.
        starts_beside_files: a shell task starts in the folder that holds its `files`, as a Python task does.
        strict_templates: printing nil, a list or a map is an error, and an omitted optional param is nil.
        frees_variable_names: tasks get no `PROJECT`, `NAMESPACE` or `JOB_NAME`, and `START_DATE` and `END_DATE` only
            with a window.
        exact_environment: `env` and `secrets` keep the spaces and tabs around their values.
        serial_success_runs: a job with `trigger.success` has one active run, unless it sets its own limit.
        alerts_without_schedule: `on: problem` also reports the failures of on-demand and webhook jobs.
        error_checks: the named checks that reject a job instead of warning, unless it lists them in `allow`.
        edited_files_fail: an attempt that changes or deletes a deployed file fails, and is not retried.
        unsaved_state_fails: a run fails if it has new values for its state among its outputs, but no `_state`.
        fresh_folder_for_new_code: the repair of a changed job keeps nothing from the run's shared folder.
        manual_run_at_latest_tick: a manual run with an incremental window covers the latest tick's period.
        ignores_temporary_files: `trigger.files` skips writers' temporary names, unless its pattern names them.
        optional_start: a schedule needs no start date, unless the job's past ticks matter.
        hides_ticks: output about a job without a window does not mention ticks, windows or `DSTART`.
    """

    strict_shell: bool = False
    starts_beside_files: bool = False
    strict_templates: bool = False
    frees_variable_names: bool = False
    exact_environment: bool = False
    serial_success_runs: bool = False
    alerts_without_schedule: bool = False
    error_checks: frozenset[Check] = frozenset()
    edited_files_fail: bool = False
    unsaved_state_fails: bool = False
    fresh_folder_for_new_code: bool = False
    manual_run_at_latest_tick: bool = False
    ignores_temporary_files: bool = False
    optional_start: bool = False
    hides_ticks: bool = False


NO_EDITION: Final = Rules()

RULES: Final[Mapping[Edition, Rules]] = {
    Edition.E2027: Rules(
        strict_shell=True,
        starts_beside_files=True,
        strict_templates=True,
        frees_variable_names=True,
        exact_environment=True,
        serial_success_runs=True,
        alerts_without_schedule=True,
        error_checks=frozenset(
            {
                Check.NOT_EXPANDED,
                Check.UNQUOTED,
                Check.IGNORED_SETTING,
                Check.SILENT_ALERT,
                Check.DROPPED_EVENTS,
                Check.LOST_TICKS,
                Check.SHARED_ITEMS,
                Check.COMPARISON,
                Check.IGNORED_EVENT,
                Check.REMOVED_VARIABLE,
            }
        ),
        edited_files_fail=True,
        unsaved_state_fails=True,
        fresh_folder_for_new_code=True,
        manual_run_at_latest_tick=True,
        ignores_temporary_files=True,
        optional_start=True,
        hides_ticks=True,
    ),
}


def rules_of(job: JobSpec) -> Rules:
    """Return the rules that a job follows."""
    return RULES[job.edition] if job.edition else NO_EDITION


def hides_ticks(job: JobSpec) -> bool:
    """Return whether output about a job avoids ticks and windows, because the job has no use for them."""
    zone = job.task.window.location if job.task.window else ""  # `timezone` sets it, even without a window
    has_no_window = bool(job.feeds) or job.task.window == WindowSpec(truncate_to=NO_TRUNCATION, location=zone)
    return rules_of(job).hides_ticks and has_no_window

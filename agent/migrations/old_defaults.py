"""The defaults that have changed since a job was stored, and how the job keeps the old ones (README.md).

An upgrade alone must not make a stored job write something else. Each row of `CHANGES` says which jobs a new default
affects, and spells out the old one in ordinary keys. The job gets the new default when it is applied again.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.environment import written_config
from agent.jobspec.files.implied import builds_whole_models, runs_after_successes, with_implied_behavior
from agent.jobspec.files.plugin import SHELL
from agent.jobspec.files.retry import inherits_count
from agent.jobspec.files.window_zone import with_window_zone
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.intervals import rule_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import HookSpec, JobSpec, ParamType, StepSpec, TaskSpec
from agent.jobspec.project_files import is_inline
from agent.jobspec.python_calls import converts_items, has_argument, has_sources, is_dag, is_from_airflow
from agent.jobspec.render.launch import runs_own_code, script_file, starts_beside_files, task_zone
from agent.jobspec.window_lengths import has_length
from agent.jobspec.workdir import has_workspace, supports_workdir
from agent.migrations import reapply
from agent.migrations.old_attempts import may_leave_files, may_leave_processes, may_mask_artifacts
from agent.migrations.old_commands import may_change_a_value, may_have_inner_failure
from agent.migrations.old_dags import may_ignore_dag_settings
from agent.migrations.old_environment import may_pad_a_variable, with_old_variables, with_trimmed_variables
from agent.migrations.old_files import has_caret, may_edit_event_file, with_literal_carets
from agent.migrations.old_json import has_inexact_number, has_yaml_literal, loses_strings
from agent.migrations.old_repairs import has_undeclared_teardown, may_add_batches, may_read_one_end
from agent.migrations.old_schedules import (
    has_untracked_gaps,
    may_await_open_window,
    may_overlap_refreshes,
    may_pass_disabled_job,
    may_reload,
)
from agent.migrations.old_shell import with_old_shell
from agent.migrations.old_warehouses import (
    may_build_scratch_database,
    may_compare_text,
    may_double_percent,
    may_export_to_folder,
    may_select_nothing,
    with_ambiguous_percent,
)
from agent.migrations.reapply import Reapply

_WINDOW_END: Final = re.compile(r"\b(DEND|END_DATE)\b")


class Change(NamedTuple):
    """A default that has changed.

    Attributes:
        text: what an affected job does once it is applied again.
        hint: what to write in its files to avoid that.
        affects: whether it may change a job, as far as the stored job shows.
        spell_out: returns a bundle that behaves as before. None if the stored job needs no conversion.
        concerns: rules a job out by what only its blob records, such as the kind of its file.
        confirms: rules a job out by comparing it with the one that replaces it.
        reveals: finds a job by that comparison, whatever `affects` says.
    """

    name: str
    text: str
    hint: str
    affects: Callable[[Bundle], bool] = lambda _bundle: False
    spell_out: Callable[[Bundle], Bundle] | None = None
    concerns: Callable[[JobBlob], bool] = lambda _blob: True
    confirms: Callable[[Reapply], bool] = lambda _job: True
    reveals: Callable[[Reapply], bool] = lambda _job: False


def changes_of(bundle: Bundle) -> list[Change]:
    """Return the new defaults that a stored job may get at its next apply, as far as it shows them."""
    return [change for change in changes_since(bundle.job) if change.affects(bundle)]


def changes_by(job: Reapply, applied: JobBlob) -> list[Change]:
    """Return the new defaults that an apply gives a stored job."""
    suspected = [change for change in changes_of(job.stored) if change.concerns(applied)]
    changes = changes_since(job.stored.job)
    return [change for change in changes if (change in suspected and change.confirms(job)) or change.reveals(job)]


def changes_since(job: JobSpec) -> tuple[Change, ...]:
    """Return all defaults that have changed since a job was stored, whether they affect it or not."""
    if job.level:
        return ()
    return _OF_LEVEL_27 if job.edition else CHANGES


def spelled_out(bundle: Bundle) -> Bundle:
    """Return a bundle that behaves under today's rules as it did when its job was stored.

    Only execute the result. Code versions, plans and repairs compare the bundle as its author wrote it.
    """
    for change in changes_of(bundle):
        if change.spell_out is not None:
            bundle = change.spell_out(bundle)
    return bundle


def _shell_instances(bundle: Bundle) -> Iterator[TaskSpec | HookSpec]:
    return (spec for _path, spec in written_instances(bundle.job) if bundle.plugins[spec.name].is_shell)


def _has_plain_script(bundle: Bundle) -> bool:
    """Return whether a script may lack `#!`. Assets are not read, so they always count."""
    return not all(script_file(SHELL, spec.config) for spec in _shell_instances(bundle))


def _starts_in_own_folder(bundle: Bundle) -> bool:
    return any(starts_beside_files(bundle, spec) for spec in _shell_instances(bundle))


def _runs_scripts(bundle: Bundle) -> bool:
    return any(map(supports_workdir, bundle.plugins.values()))


def _loses_variables(bundle: Bundle) -> bool:
    return any(map(runs_own_code, bundle.plugins.values()))


def _may_edit_files(bundle: Bundle) -> bool:
    return bool(bundle.files) and _runs_scripts(bundle) and not is_allowed(bundle.job, Check.EDITED_FILES)


def _may_misplace_state(bundle: Bundle) -> bool:
    return bool(bundle.job.state) and not is_allowed(bundle.job, Check.UNSAVED_STATE)


def _shares_a_folder(bundle: Bundle) -> bool:
    job = bundle.job
    return has_workspace(bundle) and not (is_dag(job) or is_allowed(job, Check.OLD_FILES))


def _gets_a_limit(bundle: Bundle) -> bool:
    return with_implied_behavior(bundle.job).behavior.max_active_runs != bundle.job.behavior.max_active_runs


def _gets_failure_alerts(bundle: Bundle) -> bool:
    stored = bundle.job.behavior
    implied = with_implied_behavior(bundle.job).behavior
    return (implied.notify, implied.webhook) != (stored.notify, stored.webhook)


def _inherits_zero_retries(bundle: Bundle) -> bool:
    job = bundle.job
    specs: list[HookSpec | StepSpec] = [*job.hooks, *(job.steps or ())]
    return job.behavior.retry.count == 0 and any(map(inherits_count, specs))


def _is_incremental_script(bundle: Bundle) -> bool:
    return _runs_scripts(bundle) and bool(bundle.job.schedule.text) and rule_of(bundle).is_incremental


def _has_datetime_default(bundle: Bundle) -> bool:
    job = bundle.job
    names = (name for name, param in job.params.items() if param.type is ParamType.DATETIME and param.default)
    return any(has_argument(job, {"param": "datetime"}, name) for name in names)


def _gets_a_zone(bundle: Bundle) -> bool:
    return not (bundle.preset and bundle.preset.location) and with_window_zone(bundle.job) != bundle.job


def _has_plain_steps(bundle: Bundle) -> bool:
    """Return whether a job has steps that did not inherit `task`. Those that call functions did."""
    return bool(bundle.job.steps) and not has_sources(bundle.job)


def _gets_tz(bundle: Bundle) -> bool:
    """Return whether a job's tasks would get TZ."""
    return any(task_zone(bundle, spec) for _path, spec in written_instances(bundle.job))


def _may_ignore_annotations(bundle: Bundle) -> bool:
    """Return whether a function has an argument that was passed on as it came, or left at its default."""
    job = bundle.job
    sources = ({"item": "plain"}, {"item": "split"}, {"partition": True}, {"param": "any"}, {"param": "json"})
    return any(has_argument(job, source) for source in sources)


def _may_read_an_empty_window(bundle: Bundle) -> bool:
    """Return whether an on-demand job's config names the end of a window that it lacks. Its files are not read."""
    job = bundle.job
    if job.schedule.text or is_from_airflow(job) or has_length(job, bundle.preset or job.task.window):
        return False
    tasks = (task for task in tasks_of(job).values() if bundle.plugins[task.name].is_primes)
    return any(_WINDOW_END.search(text) for task in tasks for text in written_config(job, task).values())


def _loses_strings(job: Reapply) -> bool:
    return loses_strings(job.stored.job, job.planned)


def _allowing(check: Check) -> Callable[[Bundle], Bundle]:
    return lambda bundle: replace(bundle, job=replace(bundle.job, allow=(*(bundle.job.allow or ()), check)))


_OF_EDITION_2027: Final = (
    Change(
        "strict_shell",
        "a script runs in bash, stops at the first command that fails, and `echo` prints backslashes",
        "start the script with `#!/bin/sh`",
        _has_plain_script,
        with_old_shell,
    ),
    Change(
        "starts_beside_files",
        "a script starts in $JOB_DIR/in, beside its files, and gets no `in/.env` or `in/.secret`",
        "write $JOB_DIR/in and $JOB_DIR/out in full, and read values from the environment",
        _starts_in_own_folder,
        with_old_shell,
    ),
    Change(
        "frees_variable_names",
        "PROJECT, NAMESPACE and JOB_NAME are unset, and so are START_DATE and END_DATE in a DAG or without a window",
        "read PRIME_PROJECT, PRIME_NAMESPACE and PRIME_JOB, or set the old names in `env`",
        _loses_variables,
        with_old_variables,
    ),
    Change(
        "exact_environment",
        "the values of `env` and `secrets` keep their leading and trailing spaces",
        "remove the spaces from the value or secret, or set the variable in `config`, which trims it",
        may_pad_a_variable,
        with_trimmed_variables,
    ),
    Change(
        "edited_files_fail",
        "a task fails if it changes or deletes one of its `files`",
        "set `allow: [edited_files]`",
        _may_edit_files,
        _allowing(Check.EDITED_FILES),
    ),
    Change(
        "unsaved_state_fails",
        "a run fails if it outputs new values for its state without `_state`",
        "write `_state`, or set `allow: [unsaved_state]`",
        _may_misplace_state,
        _allowing(Check.UNSAVED_STATE),
    ),
    Change(
        "fresh_folder_for_new_code",
        "after a code change, a repair reruns every step in a new folder",
        "set `allow: [old_files]`",
        _shares_a_folder,
        _allowing(Check.OLD_FILES),
    ),
    Change(
        "serial_success_runs",
        "the runs that `trigger.success` starts take turns",
        "set `behavior: {overlap: allow}`",
        lambda bundle: runs_after_successes(bundle.job) and _gets_a_limit(bundle),
    ),
    Change(
        "manual_run_at_latest_tick",
        "since the upgrade, a manual run loads the latest complete period instead of the current one",
        "pass `--at now`",
        _is_incremental_script,
    ),
)
"""These were opt-in in 0.30.0, so they do not affect the jobs that it stored with an edition."""

_OF_LEVEL_27: Final = (
    Change(
        "alerts_without_schedule",
        "failed runs are sent to the `on: problem` endpoints, as `failure` events",
        "in a custom body, read `.event.problem` inside `with`",
        _gets_failure_alerts,
    ),
    Change(
        "inherited_zero_retries",
        "a step or hook that sets no retry count takes its job's 0, instead of retrying three times",
        "set `retries` on the step, or `retry.count` on the hook",
        _inherits_zero_retries,
        concerns=lambda blob: not blob.project_retry,
    ),
    Change(
        "yaml_literals_in_json",
        "an unquoted `False`, `True` or `.5` in a JSON default, `state` or a webhook body is no longer a string",
        "put the value in quotes",
        has_yaml_literal,
        concerns=lambda blob: is_inline(blob.path) or "#" not in blob.path,  # Python and DAG files have no YAML
        confirms=_loses_strings,
    ),
    Change(
        "inline_json_numbers",
        "an unquoted `1e-3`, `1.10` or 19-digit ID in a JSON default, `state` or a webhook body is a number",
        "put the value in quotes",
        has_inexact_number,
        concerns=lambda blob: is_inline(blob.path),
        confirms=_loses_strings,
    ),
    Change(
        "own_datetime_defaults",
        "a function's `datetime(...)` default is not converted to the job's time zone",
        "give the default a `tzinfo`",
        _has_datetime_default,
    ),
    Change(
        "window_in_schedule_zone",
        "the window and its dates use the schedule's time zone instead of UTC",
        "set `location: UTC` in the window, or `task: {window: {location: UTC}}` beside `window: incremental`",
        _gets_a_zone,
    ),
    Change(
        "inherited_window",
        "a job with `after` takes the window and time zone that it lacks from that job, and then needs every tick",
        "set its own window and `location`, or `window: null`",
        lambda bundle: bool(bundle.job.schedule.after),
        confirms=reapply.inherits_timing,
    ),
    Change(
        "top_level_window",
        "a size as `window` at the top of a `job.yaml` or `this.yaml` takes effect, so the task gets other dates",
        "remove that key",
        reveals=reapply.gets_window_size,
    ),
    Change(
        "top_level_notify",
        "a list of channels as `notify` at the top of a `job.yaml` or `this.yaml` takes effect",
        "remove that key",
        reveals=reapply.gets_channels,
    ),
    Change(
        "whole_project",
        "a job without `files` gets the whole project, because its code reads a path that exists there",
        "set `allow: [unsent_file]`",
        reveals=reapply.gets_whole_project,
    ),
    Change(
        "empty_folders",
        "the empty folders in `files` are uploaded, so listings include them and a plain `mkdir` fails",
        "list those folders in `.primeignore`, or use `mkdir -p`",
        reveals=reapply.gets_empty_folders,
    ),
    Change(
        "file_times",
        "once a job's `files` change, they have the time of that apply instead of the time of each attempt",
        "`touch` the files whose age the task tests",
        reveals=reapply.may_read_file_times,
    ),
    Change(
        "logs_are_artifacts",
        "a `*.log` file that the job only writes is saved as an artifact, and the whole project leaves out your copy",
        "set `artifacts: []`, or `allow: [new_files]`",
        reveals=reapply.gets_log_artifacts,
    ),
    Change(
        "serial_refreshes",
        "a scheduled job without a window runs one at a time, and queues only its latest tick",
        "set `behavior: {overlap: allow}`",
        may_overlap_refreshes,
        confirms=reapply.takes_turns,
    ),
    Change(
        "refresh_is_rebuild",
        "a scheduled job without a window is a full rebuild, so reloading a day above it makes its readers stale",
        "give it a `window` if each run loads a different period",
        reveals=reapply.becomes_rebuild,
    ),
    Change(
        "awaits_disabled_jobs",
        "a run waits for the ticks that a disabled upstream job leaves out, if that job needs every tick",
        "set `disabled: met` on the dependency",
        may_pass_disabled_job,
        confirms=reapply.has_default_dependency,
    ),
    Change(
        "gaps_are_tracked",
        "`prime problems` reports the periods that a job with a window has never loaded, including past ones",
        "set `behavior: {needs_ticks: latest}` if the task ignores its window",
        lambda bundle: has_untracked_gaps(bundle.job),
    ),
    Change(
        "rolling_window_reloads",
        "if it loads overlapping windows from a source, each run makes the past days that it covers stale downstream",
        "set `on_stale: ignore` downstream, or a one-tick window if each run writes only one day, such as a weekly sum",
        may_reload,
    ),
    Change(
        "open_window_not_awaited",
        "a run whose window ends after its scheduled time does not wait for later upstream ticks",
        "set `behavior: {wait_for_window: true}`",
        may_await_open_window,
    ),
    Change(
        "steps_inherit_task",
        "steps inherit the `task` keys of a `this.yaml`, such as `env`, `timeout` and `config`",
        "move those keys to the jobs that need them",
        _has_plain_steps,
        confirms=reapply.steps_get_keys,
    ),
    Change(
        "items_as_written",
        "a `for_each` list in YAML renders its templates, keeps numbers such as 4.0, and reads `False` as a boolean",
        "write each item as the task should receive it",
        reveals=reapply.gets_other_items,
    ),
    Change(
        "background_work_fails",
        "a task fails if a background process fails after it has exited, or still runs five seconds later",
        "wait for the process or stop it, or set `allow: [background_processes]`",
        may_leave_processes,
        _allowing(Check.BACKGROUND_PROCESSES),
    ),
    Change(
        "left_files_hold",
        "a task that leaves a file in its folder fails, and its job waits until you say whether to keep that file",
        "list the file in `keep`, or set `allow: [new_files]` if it is scratch",
        may_leave_files,
        lambda bundle: replace(bundle, discards_files=True),
    ),
    Change(
        "artifacts_stay_intact",
        "a task fails if an artifact other than `*.log` contains a secret, instead of storing a masked copy",
        "move plain settings from secrets to `variables`, or set `allow: [masked_artifacts]`",
        may_mask_artifacts,
        _allowing(Check.MASKED_ARTIFACTS),
    ),
    Change(
        "changed_file_fails",
        "a run fails if the file of its event is written to or replaced while it works",
        "if the job edits that file, work on a copy, or set `allow: [changed_file]`",
        may_edit_event_file,
        _allowing(Check.CHANGED_FILE),
    ),
    Change(
        "caret_negates",
        "`[^a]` in `trigger.files` or `artifacts` matches any character but `a`, so the pattern selects other files",
        "write `[a^]` to match a caret",
        has_caret,
        with_literal_carets,
    ),
    Change(
        "timezone_sets_tz",
        "shell, container and Python tasks get the job's time zone as TZ, so `date` and local times change",
        "set TZ in `env` to the zone that the code expects",
        _gets_tz,
        lambda bundle: replace(bundle, keeps_host_zone=True),
        reveals=lambda job: _gets_tz(reapply.with_planned_zone(job)),
    ),
    Change(
        "converted_arguments",
        "a function's params, item and partition key are converted to their annotations, such as `list[date]` or `int`",
        "annotate the argument with the type that the function handles, such as `str`",
        _may_ignore_annotations,
        confirms=reapply.gets_other_arguments,
        reveals=lambda job: converts_items(job.planned) and reapply.gets_other_arguments(job),
    ),
    Change(
        "inner_failures",
        "a command that fails ends a `$(...)`, and a container's COMMAND runs with `sh -e`",
        "append `|| true` to a command that may fail, or set `allow: [inner_failure]`",
        may_have_inner_failure,
        _allowing(Check.INNER_FAILURE),
    ),
    Change(
        "values_as_written",
        "a task fails if the shell would split or interpret a value that a template prints into its script or ARGS",
        "print the value with `shellQuote`, or with `print` if it is meant as code, or set `allow: [changed_value]`",
        may_change_a_value,
        _allowing(Check.CHANGED_VALUE),
        confirms=lambda job: may_change_a_value(reapply.without_plain_assets(job)),
    ),
    Change(
        "empty_window_rejected",
        "a run without a window is rejected if its task reads both ends of the window",
        "pass --from and --to, or set `allow: [empty_window]`",
        _may_read_an_empty_window,
    ),
    Change(
        "airflow_context",
        "since the upgrade, tasks get Airflow's `run_type` and dates, so on Airflow 3 a run on assets has no `ds`",
        "take the date from `dag_run.run_after`, and check what the DAG has written since the upgrade",
        lambda bundle: is_dag(bundle.job),
        confirms=reapply.lacked_exact_context,
    ),
    Change(
        "dags_follow_airflow",
        "a DAG's deadlines, allowed_run_types, and its tasks' dates and run_as_user take effect, "
        "and a task with downstream tasks fails if it changes a deployed file",
        "remove the arguments that you do not want, and list such a file in airflow.scratch",
        may_ignore_dag_settings,
    ),
    Change(
        "verbatim_percent",
        "BigQuery and ClickHouse receive `%%` verbatim instead of `%`; until then, a query that contains it fails",
        "write `%` where the query means one",
        may_double_percent,
        with_ambiguous_percent,
    ),
    Change(
        "text_timestamps_fail",
        "a SQLite query fails if it compares `.DSTART` or `.DEND` as text",
        "wrap both sides in `datetime()`, or set `allow: [text_timestamps]`",
        may_compare_text,
        _allowing(Check.TEXT_TIMESTAMPS),
    ),
    Change(
        "lost_export_fails",
        "a DuckDB or SQLite query fails if it exports to a relative path that it never reads",
        "use an absolute path, or set `allow: [new_files]`",
        may_export_to_folder,
        _allowing(Check.NEW_FILES),
        confirms=reapply.may_have_export,
    ),
    Change(
        "scratch_database_fails",
        "dbt fails if its DuckDB file, or a file that a model or hook writes, has a relative path",
        "use an absolute path, or set `allow: [new_files]`",
        may_build_scratch_database,
        _allowing(Check.NEW_FILES),
    ),
    Change(
        "empty_selector_fails",
        "dbt fails if a part of its selection matches nothing",
        "set `allow: [empty_selector]`",
        may_select_nothing,
        _allowing(Check.EMPTY_SELECTOR),
    ),
    Change(
        "teardown_discards_steps",
        "once a teardown hook has run, a retry or repair reruns the steps that had succeeded",
        "set `discards_steps: false` on a hook that leaves their output alone",
        has_undeclared_teardown,
    ),
    Change(
        "incremental_repairs",
        "microbatch models get the days that were loaded late, and a repair skips the readers of out-of-date models",
        "set `INCREMENTAL: show`",
        may_add_batches,
    ),
    Change(
        "half_read_batch_fails",
        "a batch fails if its function reads only one end of the window",
        "use run.start and run.end, or set `allow: [batch_window]`",
        may_read_one_end,
        _allowing(Check.BATCH_WINDOW),
    ),
    Change(
        "serial_dbt_runs",
        "the runs of a dbt job with `needs_ticks: latest` take turns",
        "set `behavior: {overlap: allow}`",
        lambda bundle: builds_whole_models(bundle.job) and _gets_a_limit(bundle),
    ),
)

CHANGES: Final = (*_OF_EDITION_2027, *_OF_LEVEL_27)

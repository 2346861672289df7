"""The run-time rules that a job gains or loses when its edition changes. `prime job plan` names them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.editions import rules_of
from agent.jobspec.environment import environment_of
from agent.jobspec.files.plugin import BUILTIN, SHELL, Plugin, script_asset
from agent.jobspec.instances import TemplateKind, templates_of, written_instances
from agent.jobspec.intervals import rule_of
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec, WindowSpec
from agent.jobspec.render.launch import script_file
from agent.jobspec.render.notifications import targets_of
from agent.jobspec.template.reads import fields_read
from agent.jobspec.workdir import has_workspace, starts_in_workdir, supports_workdir
from prime._contract import PARAMS_JSON

_OF_ANY_TYPE: Final = frozenset({"params", "state", "tasks", "item"})  # template variables that need not be text


class ChangedRule(NamedTuple):
    """A rule, by its name in `Rules`. applies: False if the job stops following it."""

    name: str
    applies: bool
    text: str


def changed_rules(
    applied: JobSpec,
    planned: JobSpec,
    *,
    plugins: Mapping[str, Plugin],
    preset: WindowSpec | None,
    assets: Mapping[str, bytes],
) -> list[ChangedRule]:
    """Return the rules in which two versions of a job differ, if they matter to the planned one.

    plugins: those of the project. A plan may come before some of them are applied.
    """
    before = rules_of(applied)
    after = rules_of(planned)
    differing = [name for name in _RULES if getattr(before, name) != getattr(after, name)]
    if not differing:
        return []
    known = {**BUILTIN, **plugins}
    used = {spec.name: known.get(spec.name) or Plugin(name=spec.name) for _path, spec in written_instances(planned)}
    job = _Job(applied, Bundle(job=planned, project="", namespace="", plugins=used, preset=preset), assets)
    return [
        ChangedRule(name, getattr(after, name), _RULES[name].text) for name in differing if _RULES[name].affects(job)
    ]


@dataclass(frozen=True, slots=True)
class _Job:
    """A planned job. Each public method returns whether one rule matters to it."""

    applied: JobSpec
    bundle: Bundle
    assets: Mapping[str, bytes]

    def has_plain_script(self) -> bool:
        asset = self.assets.get(script_asset(self.assets) or "", b"").decode(errors="replace")
        scripts = (spec.config.get(SHELL.script_key, "").strip() or asset for spec in self._shell_instances())
        return not all(script_file(SHELL, {SHELL.script_key: script}) for script in scripts)

    def has_script_in_own_folder(self) -> bool:
        return not all(starts_in_workdir(self.bundle, spec) for spec in self._shell_instances())

    def may_print_other_than_text(self) -> bool:
        texts = (*self._written_templates(), *(data.decode(errors="replace") for data in self.assets.values()))
        return any(path[0] in _OF_ANY_TYPE for text in texts if "{{" in text for path in fields_read(text))

    def runs_own_code(self) -> bool:
        return any(map(supports_workdir, self.bundle.plugins.values()))

    def may_pad_a_variable(self) -> bool:
        job = self.bundle.job
        variables = (one for _path, spec in written_instances(job) for one in environment_of(job, spec).values())
        return any("{{" in one.template or one.template.strip("\r\n") != one.template.strip() for one in variables)

    def gets_other_limit(self) -> bool:
        job = self.bundle.job
        is_after_success = bool(job.trigger and job.trigger.success)
        return is_after_success and job.behavior.max_active_runs != self.applied.behavior.max_active_runs

    def gets_other_alerts(self) -> bool:
        job = self.bundle.job
        before, after = ("problem" in {target.on for target in targets_of(spec)} for spec in (self.applied, job))
        if job.trigger:
            return bool(job.trigger.webhook) and after
        return not job.schedule.text and before != after  # the edition turns `problem` into `failure`

    def may_edit_files(self) -> bool:
        job = self.bundle.job
        return bool(job.files) and self.runs_own_code() and not is_allowed(job, Check.EDITED_FILES)

    def may_misplace_state(self) -> bool:
        job = self.bundle.job
        return bool(job.state) and not is_allowed(job, Check.UNSAVED_STATE)

    def shares_a_folder(self) -> bool:
        return has_workspace(self.bundle) and not is_allowed(self.bundle.job, Check.OLD_FILES)

    def is_incremental(self) -> bool:
        return bool(self.bundle.job.schedule.text) and rule_of(self.bundle).is_incremental

    def watches_files(self) -> bool:
        trigger = self.bundle.job.trigger
        return bool(trigger and trigger.files)

    def _shell_instances(self) -> Iterator[TaskSpec | HookSpec]:
        for _path, spec in written_instances(self.bundle.job):
            if self.bundle.plugins[spec.name].script_key == SHELL.script_key:
                yield spec

    def _written_templates(self) -> Iterator[str]:
        """Yield the config and `env` values, without the one in which a function receives its params."""
        job = self.bundle.job
        for _path, spec in written_instances(job):
            for template in templates_of(job, spec):
                if template.kind in (TemplateKind.CONFIG, TemplateKind.ENV) and template.name != PARAMS_JSON:
                    yield template.text


class _Rule(NamedTuple):
    affects: Callable[[_Job], bool]
    text: str


_RULES: Final = {
    "strict_shell": _Rule(_Job.has_plain_script, "scripts run in bash, and stop at the first command that fails"),
    "starts_beside_files": _Rule(_Job.has_script_in_own_folder, "scripts start in $JOB_DIR/in, beside their files"),
    "strict_templates": _Rule(_Job.may_print_other_than_text, "printing a missing value, a list or a map fails"),
    "frees_variable_names": _Rule(
        _Job.runs_own_code, "PROJECT, NAMESPACE and JOB_NAME are unset; START_DATE and END_DATE need a window"
    ),
    "exact_environment": _Rule(_Job.may_pad_a_variable, "`env` and `secrets` keep leading and trailing spaces"),
    "serial_success_runs": _Rule(_Job.gets_other_limit, "only one run is active at a time"),
    "alerts_without_schedule": _Rule(_Job.gets_other_alerts, "failed runs alert the `on: problem` endpoints"),
    "edited_files_fail": _Rule(_Job.may_edit_files, "a task fails if it changes or deletes one of its `files`"),
    "unsaved_state_fails": _Rule(_Job.may_misplace_state, "a run fails if it outputs its state without `_state`"),
    "fresh_folder_for_new_code": _Rule(_Job.shares_a_folder, "after a code change, a repair reruns every step"),
    "manual_run_at_latest_tick": _Rule(_Job.is_incremental, "a manual run loads the latest complete period"),
    "ignores_temporary_files": _Rule(_Job.watches_files, "files with temporary names start no run"),
}

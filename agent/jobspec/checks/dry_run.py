"""Dry runs of a job: whether all its instances can be rendered and started (P11).

They are done before a job is applied, and before a run is accepted.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from msgspec import UNSET

from agent.jobspec import bundle as bundles
from agent.jobspec.artifacts import artifact_problems
from agent.jobspec.bundle import Bundle, Place, Planned, Precedence, spec_of
from agent.jobspec.checks.delivery_checks import delivery_problems
from agent.jobspec.checks.event_warnings import event_warnings
from agent.jobspec.checks.keep_checks import keep_problems
from agent.jobspec.checks.requirements_checks import requirements_problems
from agent.jobspec.checks.sql_warnings import sql_warnings
from agent.jobspec.checks.workdir_checks import workdir_problems
from agent.jobspec.environment import environment_of
from agent.jobspec.errors import PluginError, Problem, Severity, SpecError
from agent.jobspec.instances import condition_of, has_items, plugin_key
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.partitions import is_own_secret
from agent.jobspec.render.approval import question_text
from agent.jobspec.render.compile import STEPS_MAX, Compiled, Siblings, render_instance, spec_file, spec_path
from agent.jobspec.render.conditions import is_met
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.http_dependency import http_problems
from agent.jobspec.render.launch import launch
from agent.jobspec.render.printed_params import misread_files
from agent.jobspec.render.run_names import run_name_problems
from agent.jobspec.template import Budget
from agent.jobspec.ticks import schedule_of
from agent.jobspec.volumes import volume_problems

ITEMS_OF_A_RUN: Final = 3000  # more get a warning
_RESTS_ON: Final = re.compile(
    r"hooks(\[\d+\])?|task|(task\.)?window\.preset|(task|hooks\[\d+\])\.(name|version)|steps(\.[^.]+)?|"
    r"steps\..+\.(task|version|after)"
)
_ITEM: Final = re.compile(r"\[\d+\]$")  # an invalid item of a list is left out, and later items get other numbers


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of a dry run, each problem once.

    Places are as in `compile_instance`. `job_checks.relocate` turns them into places in the author's files.

    Attributes:
        problems: what cannot be rendered or started.
        missing: places that read a secret that does not exist.
        planned: the instances in their order; () = there is no valid order.
        tasks: the rendered task or steps, as far as they could be rendered.
        warnings: what is left out, although the run can begin.
    """

    problems: tuple[Problem, ...]
    missing: tuple[Problem, ...]
    planned: tuple[Planned, ...]
    tasks: tuple[Compiled, ...] = ()
    warnings: tuple[Problem, ...] = ()


def try_bundle(
    bundle: Bundle,
    *,
    at: datetime,
    secrets: Mapping[str, str],
    assets: Mapping[str, bytes],
    executor: Callable[[Planned], str] | None,
) -> Trial:
    """Render every instance of a run and check what would be executed. Stores nothing and raises nothing.

    Args:
        at: the scheduled time to try, aware.
        secrets: the existing secrets, as `Masked`.
        assets: {path: raw bytes}.
        executor: returns the executor that an instance would get; None = do not check what would be executed.
    """
    try:
        planned = bundles.plan(bundle)
    except PluginError as error:
        return Trial((Problem(spec_file(bundle.job), 1, 1, "hooks", str(error)),), (), ())
    problems = [*_workspace_problems(bundle, planned), *volume_problems(bundle.job, planned, spec_file(bundle.job))]
    problems += misread_files(bundle.job, assets)
    problems += requirements_problems(bundle)
    missing: list[Problem] = []
    warnings: list[Problem] = []
    deliveries = delivery_problems(bundle.job, bundle.variables)
    of_folders = (*workdir_problems(bundle), *keep_problems(bundle))
    for problem in (*of_folders, *run_name_problems(bundle, at), *artifact_problems(bundle), *deliveries):
        (problems if problem.severity is Severity.ERROR else warnings).append(problem)
    left_out: list[dict[str, Problem]] = []
    tasks: list[Compiled] = []
    budget = Budget(STEPS_MAX)
    precedence = Precedence(planned)
    siblings = Siblings(precedence=precedence)
    known_items = 0
    for instance in planned:
        items = None
        tried = bundle
        try:
            if condition_of(spec_of(bundle.job, instance.name)):
                met = is_met(
                    bundle, instance.name, scheduled_at=at, started_at=at, budget=budget, precedence=precedence
                )
                tried = bundle if met else _with_optional_params_open(bundle)
            if has_items(bundle.job, instance.name):
                items = items_of(
                    tried, instance.name, scheduled_at=at, started_at=at, budget=budget, precedence=precedence
                )
                known_items += len(items or ())
        except SpecError as error:
            problems += error.problems
        if budget.used_up:  # the problem is already reported
            break
        try:
            made = render_instance(
                tried,
                instance.name,
                scheduled_at=at,
                started_at=at,
                secrets=secrets,
                assets=assets,
                item=items[0] if items else None,
                budget=budget,
                siblings=siblings,
            )
            problems += made.problems
            missing += made.missing
            warnings += made.warnings
            warnings += (replace(problem, severity=Severity.WARNING) for problem in made.changed_values)
            warnings += _omitted_variables(bundle.job, instance.name, made.compiled, [*problems, *missing])
            left_out.append(made.left_out)
            if instance.place is Place.TASK:
                tasks.append(made.compiled)
            if instance.needs_approval:
                question_text(
                    tried, instance.name, scheduled_at=at, started_at=at, budget=budget, precedence=precedence
                )
            if executor is not None and not (made.problems or made.param_problems or made.output_problems):
                launch(
                    bundle, instance.name, {**made.compiled.environment, **made.compiled.secrets}, executor(instance)
                )
        except SpecError as error:
            problems += error.problems
        except PluginError as error:
            key = plugin_key(spec_path(bundle.job, spec_of(bundle.job, instance.name)))
            problems.append(Problem(spec_file(bundle.job), 1, 1, key, str(error)))
    problems += _unreadable_assets(left_out)
    warnings += _item_warnings(bundle, known_items)
    warnings += sql_warnings(bundle, assets, tasks) if tasks and not problems else ()
    http_found, http_missing = http_problems(bundle, at, secrets, budget)
    problems += http_found
    missing += http_missing
    # One key's missing secret fails that key's run, instead of rejecting a backfill of all keys.
    missing = [problem for problem in missing if not is_own_secret(bundle.job, problem.name)]
    warnings += () if problems else event_warnings(bundle, assets, secrets)
    return Trial(
        tuple(dict.fromkeys(problems)),
        tuple(dict.fromkeys(missing)),
        planned,
        tuple(tasks),
        tuple(dict.fromkeys(warnings)),
    )


def _with_optional_params_open(bundle: Bundle) -> Bundle:
    """Return a bundle whose omitted params count as not known yet. A step may run only when one of them is set."""
    params = {name: replace(param, required=UNSET) for name, param in bundle.job.params.items()}
    return bundle if params == bundle.job.params else replace(bundle, job=replace(bundle.job, params=params))


def _omitted_variables(job: JobSpec, hook: str, compiled: Compiled, reported: Iterable[Problem]) -> Iterator[Problem]:
    """Yield a warning for each job-level variable that a hook will lack, unless the variable has an error anyway."""
    for name, reason in compiled.omitted.items():
        key = environment_of(job, spec_of(job, hook))[name].key("")
        if all(problem.key != key for problem in reported):
            yield Problem(spec_file(job), 1, 1, key, f"the {hook} hook will run without it: {reason}", Severity.WARNING)


def _item_warnings(bundle: Bundle, count: int) -> list[Problem]:
    """Return a warning if the lists of all steps give a run so many instances that each change of it is slow."""
    text = f"each run creates {count} items, and runs with over {ITEMS_OF_A_RUN} slow down the agents; split the job"
    return [Problem(spec_file(bundle.job), 1, 1, "steps", text, Severity.WARNING)] if count > ITEMS_OF_A_RUN else []


def _workspace_problems(bundle: Bundle, planned: Iterable[Planned]) -> list[Problem]:
    """Return a problem if a job with a workspace has instances in pods, which cannot mount a folder of an agent."""
    pods = [instance.name for instance in planned if instance.executor == "kubernetes"]
    if not pods or bundle.job.behavior.workspace is not True:
        return []
    message = (
        f"the kubernetes executor (for {', '.join(pods)}) cannot mount an agent's folder; remove the key, and share "
        "files through a volume in a pod template (metadata.kubernetes.pod_template). For DAGs, remove "
        "airflow.workspace and airflow.shared_home from the project file"
    )
    return [Problem(spec_file(bundle.job), 1, 1, "behavior.workspace", message)]


def _unreadable_assets(left_out: list[dict[str, Problem]]) -> list[Problem]:
    """Return the problems of assets that no instance could read.

    Args:
        left_out: for each instance that could be rendered, the assets that it cannot read.
    """
    first = left_out[0] if left_out else {}
    return [
        replace(problem, message=f"{problem.message}; no task or hook runs late enough to read this asset")
        for path, problem in first.items()
        if all(path in problems for problems in left_out)
    ]


def can_be_tried(found: Iterable[Problem]) -> bool:
    """Return whether a job's texts can be rendered despite these problems: none concerns what rendering needs."""
    return not any(problem.severity is Severity.ERROR and _RESTS_ON.fullmatch(problem.key) for problem in found)


def unrelated(found: Iterable[Problem], reported: Iterable[Problem]) -> list[Problem]:
    """Return the problems that are not caused by a reported error at the same key, above it or below it.

    Args:
        found: problems of a draft (`ParsedJob`), which leaves out invalid values.
        reported: the reported problems.
    """
    error_keys = {
        _ITEM.sub("", problem.key) for problem in reported if problem.severity is Severity.ERROR and problem.key
    }
    return [
        problem
        for problem in found
        if not any(_holds(key, problem.key) or _holds(problem.key, key) for key in error_keys)
    ]


def _holds(above: str, key: str) -> bool:
    return key == above or (bool(above) and key.startswith((f"{above}.", f"{above}[")))


def without_reported(tried: Iterable[Problem], found: Iterable[Problem]) -> list[Problem]:
    """Return the problems of a dry run at keys without a reported error."""
    reported_keys = {problem.key for problem in found if problem.severity is Severity.ERROR}
    return [problem for problem in tried if problem.key not in reported_keys]


def trial_time(job: JobSpec, now: datetime) -> datetime:
    """Return the time to try a job for: its next tick, or `now` (aware) if it has none."""
    try:
        return schedule_of(job).next(now)
    except ValueError:
        return now

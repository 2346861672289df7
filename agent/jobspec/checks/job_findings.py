"""The one function that decides a single job's errors and warnings, for `job validate`, `plan` and `apply` alike.

A project folder and an agent differ only in the `Surroundings` that they pass. Checks that need the project's disk are
in `project/checks/disk_checks.py`, and those that need several jobs in `project/checks/between/`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from operator import attrgetter
from typing import NamedTuple

from agent.jobspec.bundle import Bundle, Planned
from agent.jobspec.checks.code_checks import code_problems
from agent.jobspec.checks.compare_checks import compare_problems
from agent.jobspec.checks.dry_run import Trial, can_be_tried, trial_time, try_bundle, unrelated, without_reported
from agent.jobspec.checks.empty_window import empty_window_problems
from agent.jobspec.checks.foreign_syntax import kept_dollars, rejecting_curly_quotes
from agent.jobspec.checks.job_checks import check_files, check_job, encoding_problems, relocate
from agent.jobspec.checks.lookback_checks import lookback_problems
from agent.jobspec.checks.mistakes.all_checks import likely_mistakes
from agent.jobspec.checks.optimus_windows import inherited_window_problems
from agent.jobspec.checks.review import review
from agent.jobspec.checks.window_checks import window_problems
from agent.jobspec.cron_entries import scheduled_bundles
from agent.jobspec.errors import Problem, Severity, has_errors, in_text_order
from agent.jobspec.file_archive import Listing
from agent.jobspec.file_entries import KEY as FILES
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.files.plugin import BUILTIN, Plugin
from agent.jobspec.instances import plugins_named
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.limits import size_problems
from agent.jobspec.render.notifications import NotificationTarget, unresolved
from agent.jobspec.render.resources import Resources, job_resources, joined
from agent.jobspec.template_lookups import Masked

ClusterCheck = Callable[[Bundle, Sequence[Planned], Resources], Iterable[Problem]]


class JobSource(NamedTuple):
    """A job's file with everything that is sent along.

    Attributes:
        listings: the content of each entry of `files` and `requirements`. None: the caller reports an unusable one.
        archives: those of `files`.
    """

    path: str
    parsed: ParsedJob
    assets: Mapping[str, bytes]
    listings: Mapping[str, Listing] | None
    archives: Sequence[bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class DryRun:
    """What a job is rendered with. The defaults are for a caller without a cluster.

    Attributes:
        bundle_of: returns the bundle that a run would get, for a job and the paths of its assets.
        executor_of: returns the executor that an instance would get.
        check_channel: raises NotificationError if the value of a channel's secret cannot work.
        check_cluster: returns the problems that only the cluster's state shows, by key.
    """

    bundle_of: Callable[[JobSpec, Collection[str]], Bundle]
    now: datetime
    secrets: Masked = field(default_factory=Masked)
    executor_of: Callable[[Planned], str] = field(default=attrgetter("executor"))
    check_channel: Callable[[NotificationTarget], None] | None = None
    check_cluster: ClusterCheck | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Surroundings:
    """What a job is checked against. None means unknown, as in `check_job`.

    Attributes:
        unseen_plugins: the plugins that may exist although `plugins` lacks them. A job that uses one is not rendered.
        dry_run: None for a job that is only run once. Its request renders it, and a named check never rejects it.
    """

    plugins: Mapping[str, Plugin]
    dry_run: DryRun | None
    unseen_plugins: Collection[str] = ()
    presets: Collection[str] | None = None
    executors: Collection[str] | None = None
    pools: Mapping[str, int] | None = None
    queues: Collection[str] | None = None


class Findings(NamedTuple):
    """A job's errors and warnings in the order of its file, and what the job reads and writes."""

    problems: list[Problem]
    resources: Resources


def findings_of(source: JobSource, surroundings: Surroundings | None) -> Findings:
    """Run all checks of one job, and apply its `allow` list. A job outside any project has no surroundings."""
    spec = source.parsed.draft
    plugins = surroundings.plugins if surroundings is not None else {}
    problems = [*source.parsed.problems, *_asset_problems(source), *misfit_files(source, plugins)]
    if spec is None or surroundings is None:
        return Findings(problems, Resources())
    problems = list(rejecting_curly_quotes(spec, plugins, problems))
    dollars = kept_dollars(spec, plugins, source.assets)
    problems += (relocate(problem, source.path, source.parsed.positions, source.assets) for problem in dollars)
    found, resources = _in_surroundings(source, spec, surroundings, problems)
    reviewed = review(spec, [*problems, *unrelated(found, problems)], promote=surroundings.dry_run is not None)
    return Findings(in_text_order(dict.fromkeys(reviewed), source.path), resources)


def _asset_problems(source: JobSource) -> list[Problem]:
    sizes = {name: len(data) for name, data in source.assets.items()}
    too_large = (Problem(source.path, 1, 1, "assets", message) for message in size_problems(sizes))
    return [*encoding_problems(source.assets, source.path), *too_large]


def misfit_files(source: JobSource, plugins: Mapping[str, Plugin]) -> list[Problem]:
    """Return the reasons why the entries of a job's `files` cannot be in one folder with its assets."""
    path, parsed, assets, listings, _archives = source
    if parsed.draft is None or not listings:
        return []
    messages = check_files(parsed.draft, {**BUILTIN, **plugins}, listings, assets)
    return [relocate(Problem(path, 1, 1, FILES, message), path, parsed.positions) for message in messages]


def _in_surroundings(
    source: JobSource, spec: JobSpec, surroundings: Surroundings, earlier: Sequence[Problem]
) -> Findings:
    """Check what a job names, and then render it unless an error rules that out."""
    found = check_job(
        spec,
        surroundings.plugins,
        source.path,
        positions=source.parsed.positions,
        presets=surroundings.presets,
        assets=tuple(source.assets),
        executors=surroundings.executors,
        pools=surroundings.pools,
        queues=surroundings.queues,
    )
    unseen = [key for key, name in plugins_named(spec).items() if name in surroundings.unseen_plugins]
    problems = [problem for problem in found if problem.key not in unseen]
    if surroundings.dry_run is None or unseen or not can_be_tried([*earlier, *found]):
        return Findings(problems, Resources())
    is_whole = source.listings is not None and not has_errors([*earlier, *found])
    tried, resources = _rendered(source, spec, surroundings.dry_run, is_whole=is_whole)
    return Findings(problems + without_reported(tried, found), resources)


def _rendered(source: JobSource, spec: JobSpec, dry_run: DryRun, *, is_whole: bool) -> Findings:
    """Run the checks that need a job's bundle. What would be executed is only checked if the job is whole."""
    path, parsed, assets, _listings, archives = source
    bundle = dry_run.bundle_of(spec, assets)
    at = trial_time(spec, dry_run.now)
    secrets = dry_run.secrets
    executor = dry_run.executor_of if is_whole else None
    trials = [
        (one, try_bundle(one, at=at, secrets=secrets, assets=assets, executor=executor))
        for one in scheduled_bundles(bundle)
    ]
    resources = joined([job_resources(one, trial.tasks, at, secrets, assets) for one, trial in trials])
    found = [
        *(problem for _one, trial in trials for problem in _of_trial(trial)),
        *resources.problems,
        *unresolved(bundle, secrets, path, dry_run.check_channel),
        *window_problems(bundle, dry_run.now, path),
        *lookback_problems(bundle, path),
        *compare_problems(bundle, path),
        *code_problems(bundle, assets, path, archives),
        *inherited_window_problems(bundle, path, parsed.positions),
    ]
    if spec.schedule.text:  # otherwise each run is checked, because its request can set a window
        found += empty_window_problems(bundle, assets, archives)
    if is_whole and not any(trial.problems for _one, trial in trials):
        found += likely_mistakes(bundle, assets, archives, parsed.positions)
    if dry_run.check_cluster is not None:
        found += dry_run.check_cluster(bundle, trials[0][1].planned, resources)
    return Findings([relocate(problem, path, parsed.positions, assets) for problem in found], resources)


def _of_trial(trial: Trial) -> list[Problem]:
    missing = (replace(problem, severity=Severity.WARNING) for problem in trial.missing)  # secrets can still be set
    return [*trial.problems, *missing, *trial.warnings]

"""The checks of jobs that are started by an event or by hand: unread files, overlapping runs and silent alerts."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.editions import rules_of
from agent.jobspec.errors import Problem
from agent.jobspec.files.channels import EVENTS
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import EVENT, JobSpec
from agent.jobspec.template.reads import paths_read
from prime._contract import CALL


def ignored_event(code: JobCode) -> Iterator[Problem]:
    """Yield a warning if each new file starts a concurrent run that does not know which file it is for."""
    job = code.job
    if not (job.trigger and job.trigger.files) or job.trigger.files.ordered:
        return
    if job.behavior.max_active_runs is None and job.behavior.overlap is None and not _reads_event(code):
        message = "the job never reads its `event`, so files that arrive together start concurrent, identical runs"
        hint = (
            "set `max_active_runs: 1` if the job processes the whole folder, or pass it the file: "
            "{{ .params.event.path }} in a template, or an `event` argument in a function"
        )
        yield advisory(Check.IGNORED_EVENT, "trigger.files", message, hint)


def _reads_event(code: JobCode) -> bool:
    """Return whether the event may reach the job's work, also as part of `.params` or through a plugin's default."""
    if any(f'"{EVENT}"' in spec.config.get(CALL, "") for _path, spec in written_instances(code.job)):
        return True
    texts = [text.source for text in code.templates]
    texts += code.assets.values()
    for plugin in code.bundle.plugins.values():
        texts += (*plugin.default_config.values(), *plugin.default_assets.values())
    paths = {path for text in texts if "{{" in text for path in paths_read(text)}
    return ("params",) in paths or any(EVENT in path[:2] for path in paths)


def overlapping_runs(code: JobCode) -> Iterator[Problem]:
    """Yield a warning if a `trigger.success` job can start while its previous run is still processing the same data."""
    job = code.job
    if job.trigger and job.trigger.success and job.behavior.max_active_runs is None and job.behavior.overlap is None:
        message = "this job's runs can overlap, so they may process the same data twice, or overwrite a newer result"
        hint = "set `behavior.max_active_runs: 1`, or `behavior.overlap: allow` if concurrent runs are safe"
        yield advisory(Check.OVERLAPPING_RUNS, "trigger.success", message, hint)


def silent_problem_alerts(code: JobCode) -> Iterator[Problem]:
    """Yield a warning if a job relies on `on: problem` for failures that only an edition reports that way."""
    job = code.job
    events = {EVENTS.get(entry.on): f"behavior.webhook[{at}].on" for at, entry in enumerate(job.behavior.webhook)}
    events |= {EVENTS.get(entry.on): f"behavior.notify[{at}].on" for at, entry in enumerate(job.behavior.notify)}
    if "problem" not in events or "failure" in events or rules_of(job).alerts_without_schedule:
        return
    if _has_only_a_webhook(job) and "stale" not in events:
        message = "`on: problem` does not report the failed runs that a webhook starts"
        yield advisory(Check.SILENT_ALERT, events["problem"], message, "add an entry with `on: failure`")
    elif not (job.trigger or job.schedule.text or job.schedule.after or job.schedule.continuous):
        message = "`on: problem` never fires for a job that only runs on demand"
        yield advisory(Check.SILENT_ALERT, events["problem"], message, "add an entry with `on: failure`")


def _has_only_a_webhook(job: JobSpec) -> bool:
    return bool(job.trigger and job.trigger.webhook and not (job.trigger.watcher or job.trigger.success))

"""The check for jobs that a file starts, but that never read which file it was."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import EVENT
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
        yield warning_of(Check.IGNORED_EVENT, "trigger.files", message, hint)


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

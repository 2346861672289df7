"""The check for a task that reads both ends of a window without a length. It would succeed, and load nothing."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks import script_reads
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.instances import task_path, tasks_of
from agent.jobspec.jobspec import TaskSpec
from agent.jobspec.python_calls import Kind, is_from_airflow, module_files, step_kind
from agent.jobspec.window_lengths import has_length

# In a template, or as a variable. START_DATE and END_DATE are unset without a window, so a script may have defaults.
_START: Final = re.compile(r"""\{\{[^}]*\.(DSTART|START_DATE)\b|(\$\{?|["'])DSTART\b""")
_END: Final = re.compile(r"""\{\{[^}]*\.(DEND|END_DATE)\b|(\$\{?|["'])DEND\b""")


def empty_window_problems(bundle: Bundle, assets: Mapping[str, bytes], archives: Iterable[bytes]) -> list[Problem]:
    """Return a problem for the first task or step that does so. The archives of `files` are read only if needed."""
    job = bundle.job
    if bundle.interval is not None or is_from_airflow(job) or has_length(job, bundle.preset or job.task.window):
        return []
    scripts = script_reads.scripts_in(archives)
    texts = {path: data.decode(errors="replace") for path, data in assets.items() if b"END" in data or b"START" in data}
    for task in tasks_of(job).values():
        if bundle.plugins[task.name].is_primes and _reads_both_ends(task, texts | written_config(job, task), scripts):
            message = "reads the start and the end of the window, which are equal because the job has no window"
            cure = "add `window: 1d` to the job" if job.schedule.text else "pass --from and --to, or add `window: 1d`"
            return [warning_of(Check.EMPTY_WINDOW, task_path(task), message, cure)]
    return []


def mentions_window(archive: bytes) -> bool:
    """Return whether the scripts in an archive of `files` may read an end of the window."""
    scripts = script_reads.scripts_in([archive]).values()
    return any("run.end" in text or _START.search(text) or _END.search(text) for text in scripts)


def _reads_both_ends(task: TaskSpec, texts: Mapping[str, str], scripts: Mapping[str, str]) -> bool:
    kind = step_kind(task.config)
    if kind.kind is Kind.FUNCTION:
        source = "".join(scripts.get(path, "") for path in module_files(task))
        name = kind.function.partition(":")[2]
        attributes = script_reads.function_in(source, name).attributes if "run.end" in source else frozenset()
        if "end" in attributes and not attributes.isdisjoint(("start", "day")):  # `run.days` gives one day
            return True
    elif scripts:
        texts = {**texts, **script_reads.reached(texts, scripts)}
    code = "\n".join(
        script_reads.without_comments(name, text) for name, text in texts.items() if "END" in text or "START" in text
    )
    return bool(_START.search(code) and _END.search(code))

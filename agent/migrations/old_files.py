"""Which stored jobs depend on how 0.30.0 treated files: `[^a]` matched a caret, and a run could edit its file."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from prime._contract import CALL

_CARET: Final = re.compile(r'\[\^([^\]!^/"][^\]/"]*)\]')


def may_edit_event_file(bundle: Bundle) -> bool:
    """Return whether a job's runs are for files, which the job itself might write to."""
    job = bundle.job
    return bool(job.trigger and job.trigger.files) and not is_allowed(job, Check.CHANGED_FILE)


def has_caret(bundle: Bundle) -> bool:
    """Return whether a job or its watcher has a pattern with `[^`."""
    job = bundle.job
    patterns = [
        *(job.artifacts or ()),
        *(one for _path, spec in written_instances(job) for one in spec.artifacts or ()),
    ]
    if job.trigger and job.trigger.files:
        patterns += (job.trigger.files.pattern, *(job.trigger.files.exclude or ()))
    if job.feeds:
        patterns.append(job.task.config.get(CALL, ""))
    return any("[^" in pattern for pattern in patterns)


def with_literal_carets(bundle: Bundle) -> Bundle:
    """Return a bundle whose `[^a]` still matches a caret or an `a`."""
    job = _with_artifacts(bundle.job)
    task = _with_artifacts(job.task)
    if job.feeds:
        task = replace(task, config=task.config | {CALL: _CARET.sub(_caret_last, task.config[CALL])})
    steps = job.steps and tuple(map(_with_artifacts, job.steps))
    return replace(bundle, job=replace(job, task=task, steps=steps, hooks=tuple(map(_with_artifacts, job.hooks))))


def _with_artifacts[T: JobSpec | TaskSpec | HookSpec](spec: T) -> T:
    if not spec.artifacts:
        return spec
    return replace(spec, artifacts=tuple(_CARET.sub(_caret_last, pattern) for pattern in spec.artifacts))


def _caret_last(found: re.Match[str]) -> str:
    """Move the caret of `[^a]` to the end. A final `-` goes first, or the two would form a range."""
    characters = found[1]
    return f"[-{characters[:-1]}^]" if characters.endswith("-") else f"[{characters}^]"

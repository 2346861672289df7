"""Which stored jobs depend on how 0.30.0 ended an attempt: its files, background processes and artifacts."""

from __future__ import annotations

from agent.jobspec.artifacts import has_artifacts
from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.workdir import has_workdir, supports_workdir


def may_leave_processes(bundle: Bundle) -> bool:
    """Return whether a job runs code of its own that a background process could fail."""
    return any(map(supports_workdir, bundle.plugins.values())) and not is_from_airflow(bundle.job)


def may_leave_files(bundle: Bundle) -> bool:
    """Return whether a job runs code of its own, and has not declared all of its files as scratch."""
    job = bundle.job
    may_create = not (is_allowed(job, Check.NEW_FILES) or has_workdir(bundle))
    may_edit = bool(bundle.files) and not is_allowed(job, Check.EDITED_FILES)
    return may_leave_processes(bundle) and (may_create or may_edit)


def may_mask_artifacts(bundle: Bundle) -> bool:
    """Return whether a job keeps artifacts, and has not allowed masking them."""
    return has_artifacts(bundle.job) and not is_allowed(bundle.job, Check.MASKED_ARTIFACTS)

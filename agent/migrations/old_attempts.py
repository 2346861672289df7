"""Which stored jobs depend on how 0.30.0 ended an attempt: it ignored background processes, and masked any artifact."""

from __future__ import annotations

from agent.jobspec.artifacts import has_artifacts
from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.workdir import supports_workdir


def may_leave_processes(bundle: Bundle) -> bool:
    """Return whether a job runs code of its own that a background process could fail."""
    return any(map(supports_workdir, bundle.plugins.values())) and not is_from_airflow(bundle.job)


def may_mask_artifacts(bundle: Bundle) -> bool:
    """Return whether a job keeps artifacts, and has not allowed masking them."""
    return has_artifacts(bundle.job) and not is_allowed(bundle.job, Check.MASKED_ARTIFACTS)

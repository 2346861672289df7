"""The checks of the code of a job with `batch_size` or `partitions` that need no other job."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.batch_checks import batch_problems
from agent.jobspec.checks.partition_code import unknown_key_warnings
from agent.jobspec.checks.script_reads import scripts_in
from agent.jobspec.errors import Problem


def code_problems(bundle: Bundle, assets: Mapping[str, bytes], file: str, archives: Iterable[bytes]) -> list[Problem]:
    """Return the problems of code that misses its window or key. The archives of `files` are read only if needed."""
    if not (bundle.job.behavior.batch_size or bundle.job.partitions):
        return []
    scripts = scripts_in(archives)
    return batch_problems(bundle, assets, file, scripts) + unknown_key_warnings(bundle, assets, file, scripts)

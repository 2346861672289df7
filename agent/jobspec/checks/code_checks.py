"""The checks of the code of a job with `batch_size` or `partitions` that need no other job."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.batch_checks import batch_problems
from agent.jobspec.checks.partition_code import unknown_key_problems
from agent.jobspec.checks.partition_sql import partition_sql_problems
from agent.jobspec.checks.script_reads import scripts_in
from agent.jobspec.errors import PluginError, Problem, SpecError


def code_problems(bundle: Bundle, assets: Mapping[str, bytes], file: str, archives: Iterable[bytes]) -> list[Problem]:
    """Return the problems of code that misses its window or key. The archives of `files` are read only if needed."""
    if not (bundle.job.behavior.batch_size or bundle.job.partitions):
        return []
    scripts = scripts_in(archives)
    found = batch_problems(bundle, assets, file, scripts) + unknown_key_problems(bundle, assets, file, scripts)
    if bundle.job.partitions:
        with suppress(PluginError, SpecError):  # the trial reports what fails for a real key
            found += partition_sql_problems(bundle, assets)
    return found

"""The check of `keep`. Its problem has a key, but no place yet."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Problem
from agent.jobspec.keep import KEY, why_unable_to_keep
from agent.jobspec.render.compile import spec_file


def keep_problems(bundle: Bundle) -> Iterator[Problem]:
    """Yield the reason why a job cannot have the `keep` that it sets."""
    job = bundle.job
    if not (job.keep and (why := why_unable_to_keep(bundle))):
        return
    if job.workdir:
        hint = "remove `workdir`; steps can share scratch files in $WORKSPACE, with `behavior.workspace: true`"
    else:
        hint = "remove `keep`, and store the data in `state`, a database, a bucket or a volume"
    yield Problem(spec_file(job), 1, 1, KEY, why, hint=hint)

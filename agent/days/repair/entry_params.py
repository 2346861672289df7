"""The params with which `retry --latest` repeats the run of a `cron` entry.

The new run takes the failed run's place, so with other params one customer's success would close another's failure.
"""

from __future__ import annotations

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.cron_entries import names_set
from agent.jobspec.files.params import as_given
from agent.jobspec.jobspec import JobSpec
from agent.runtable.rows.model import Run


def kept_params(ended: Bundle, applied: JobSpec) -> dict[str, object]:
    """Return the values that a run had for the params in which entries differ, as a request gives them."""
    names = (names_set(ended.job) | names_set(applied)) & ended.params.keys() & applied.params.keys()
    return {name: as_given(ended.job.params[name], ended.params[name]) for name in sorted(names)}


def refuse_other_params(run: Run, ended: Bundle, new: Bundle) -> None:
    """Raise Refusal if a new run differs from the ended one in a param that entries set."""
    names = names_set(ended.job) | (names_set(new.job) & ended.job.params.keys())
    for name in sorted(names):
        if new.params.get(name) != ended.params.get(name):
            text = f"run {run.id} belongs to an entry of `cron`, so a retry cannot change or drop its param {name}"
            hint = (
                f"retry it without --latest and --param, or start `prime job run {run.job} --param NAME=VALUE` "
                "and dismiss the failure with `prime problems dismiss`"
            )
            raise Refusal("invalid", text, 422, hint=hint)

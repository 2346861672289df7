"""Warnings for a rerun that keeps finished steps whose output may be wrong.

Rerunning those steps by default could repeat side effects, such as sending an invoice, so the user decides.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from agent.runtable.rows.model import InstanceKind, InstanceState, Reason, Run
from agent.service.actions.older_runs import retry_command
from agent.service.actions.retry_selection import NAMES_SHOWN, Chosen
from agent.service.context import Context
from agent.util.text import listed

RUNS_SHOWN: Final = 5  # in the warnings for one request
_PRODUCERS: Final = frozenset({InstanceKind.PRE, InstanceKind.TASK})


def risks_of_keeping(run: Run, repeated: Collection[str]) -> Iterator[str]:
    """Yield the risks of rerunning only some instances of a run, each as a phrase that starts with "keeps".

    Args:
        run: the earlier run.
        repeated: the instances that run again.
    """
    kept = listed(_kept_steps(run, repeated), NAMES_SHOWN)
    if not kept:
        return
    if any(one.state is InstanceState.FAILED and one.reason is Reason.MARKED for one in run.instances):
        yield f"keeps the output of {kept}, although the run was marked as failed"


async def rerun_warning(context: Context, run: Run, risk: str) -> str:
    """Return the warning for one of `risks_of_keeping`."""
    command = await retry_command(context, run, "--all")
    return f"warning: run {run.id} {risk}; to rerun all steps once it finishes: `{command}`"


async def retry_warnings(context: Context, chosen: Sequence[Chosen]) -> tuple[str, ...]:
    """Return the warnings for a retry or clear."""
    warnings = [
        await rerun_warning(context, run, risk) for run, repeated in chosen for risk in risks_of_keeping(run, repeated)
    ]
    if len(warnings) > RUNS_SHOWN:
        warnings[RUNS_SHOWN:] = [f"similar warnings not shown: {len(warnings) - RUNS_SHOWN}"]
    return tuple(warnings)


async def mark_warnings(context: Context, run: Run) -> tuple[str, ...]:
    """Return a warning if a run that was marked as failed still has successful steps."""
    kept = listed(_kept_steps(run, repeated=()), NAMES_SHOWN)
    if not kept:
        return ()
    command = await retry_command(context, run, "--all")
    return (
        f"warning: a repair or retry keeps the output of {kept}; if that is wrong too, repeat this mark with "
        f"--discard-steps, or rerun all steps once the run finishes: `{command}`",
    )


def _kept_steps(run: Run, repeated: Collection[str]) -> list[str]:
    """Return the successful steps and pre hooks that do not run again. A finished step stands for its items."""
    successful = (one.plan for one in run.instances if one.state is InstanceState.SUCCESS and not one.dropped)
    kept = {plan.name: plan for plan in successful if plan.kind in _PRODUCERS and plan.name not in repeated}
    return [name for name, plan in kept.items() if plan.item_of not in kept]

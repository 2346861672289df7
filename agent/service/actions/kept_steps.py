"""Warnings for a rerun that keeps finished steps whose output may be gone or wrong.

Rerunning those steps by default could repeat side effects, such as sending an invoice, so the user decides.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from agent.runtable.rows.model import InstanceKind, InstancePlan, InstanceState, Reason, Run
from agent.service.actions.retry_selection import NAMES_SHOWN, Chosen, needs_output, teardowns_run
from agent.util.text import listed
from prime._dag_contract import CALLBACKS

RUNS_SHOWN: Final = 5  # in the warnings for one request
_PRODUCERS: Final = frozenset({InstanceKind.PRE, InstanceKind.TASK})


def risks_of_keeping(run: Run, repeated: Collection[str], applied: Sequence[InstancePlan] = ()) -> Iterator[str]:
    """Yield the risks of rerunning only some instances of a run, each as a phrase that starts with "keeps".

    Args:
        run: the earlier run.
        repeated: the instances that run again.
        applied: the instances of the applied job, if the rerun uses it.
    """
    kept = listed(_kept_steps(run, repeated), NAMES_SHOWN)
    if not kept:
        return
    if any(one.state is InstanceState.FAILED and one.reason is Reason.MARKED for one in run.instances):
        yield f"keeps the output of {kept}, although the run was marked as failed"
    undeclared = [hook.name for hook in teardowns_run(run, applied) if hook.discards_steps is None]
    if undeclared and undeclared != [CALLBACKS] and needs_output(run, repeated):  # DAG callbacks remove nothing
        yield (
            f"keeps the output of {kept}, which the teardown hook {listed(undeclared)} may have removed "
            "(set `discards_steps` on the hook to say whether it does)"
        )


def rerun_warning(run_id: str, risk: str) -> str:
    """Return the warning for one of `risks_of_keeping`."""
    return f"warning: run {run_id} {risk}; to rerun all steps once it finishes: `prime run retry {run_id} --all`"


def retry_warnings(chosen: Sequence[Chosen]) -> tuple[str, ...]:
    """Return the warnings for a retry or clear."""
    warnings = [rerun_warning(run.id, risk) for run, repeated in chosen for risk in risks_of_keeping(run, repeated)]
    if len(warnings) > RUNS_SHOWN:
        warnings[RUNS_SHOWN:] = [f"similar warnings not shown: {len(warnings) - RUNS_SHOWN}"]
    return tuple(warnings)


def mark_warnings(run: Run) -> tuple[str, ...]:
    """Return a warning if a run that was marked as failed still has successful steps."""
    kept = listed(_kept_steps(run, repeated=()), NAMES_SHOWN)
    if not kept:
        return ()
    return (
        f"warning: a repair or retry keeps the output of {kept}; if that is wrong too, repeat this mark with "
        f"--discard-steps, or rerun all steps once the run finishes: `prime run retry {run.id} --all`",
    )


def _kept_steps(run: Run, repeated: Collection[str]) -> list[str]:
    """Return the successful steps and pre hooks that do not run again. A finished step stands for its items."""
    successful = (one.plan for one in run.instances if one.state is InstanceState.SUCCESS and not one.dropped)
    kept = {plan.name: plan for plan in successful if plan.kind in _PRODUCERS and plan.name not in repeated}
    return [name for name, plan in kept.items() if plan.item_of not in kept]

"""The check of each reported result against what the work really did, which a shutdown must not disguise."""

from __future__ import annotations

from collections.abc import Sequence

from agent.runtable import commands as c
from agent.runtable.rows.model import AttemptState, Instance, InstanceState, Reason
from tests.chaos.engine import Work, World
from tests.chaos.machine import Step
from tests.simulator.invariants import Violation


def look(world: World, done: c.Command | None, steps: Sequence[Step]) -> None:
    """Check the attempt whose end the command reports, if it has begun any work."""
    if not isinstance(done, c.InstanceEnded):
        return
    work = world.works.get((done.run_id, done.instance, done.number))
    if work is None:
        return
    (run,) = (step.new for step in steps if step.new.id == done.run_id)
    instance = run.instance(done.instance)
    assert instance is not None
    attempt = next(one for one in instance.attempts if one.number == done.number)
    if attempt.state is AttemptState.SUCCESS and not work.finished:
        raise Violation(f"green means finished (P13): {work.name} is a success, and has not finished its work")
    if work.interrupted:
        _check_interrupted(world, work, instance, done.reason)
    elif work.before_shutdown and work.exit_code == 0 and not work.stopped:
        world.counts["successes reported after a shutdown"] += 1
        if done.reason not in (None, Reason.FENCED):
            raise Violation(f"a result is kept: {work.name} succeeded before a shutdown, and is {done.reason}")


def _check_interrupted(world: World, work: Work, instance: Instance, reason: Reason | None) -> None:
    if work.exit_code == 0:
        world.counts["exits with 0 in a shutdown"] += 1
        if instance.state in (InstanceState.SCHEDULED, InstanceState.UP_FOR_RETRY):
            raise Violation(f"never twice (P3): {work.name} may have finished in a shutdown, and is repeated")
    else:
        world.counts["failures in a shutdown"] += 1
        if reason not in (Reason.AGENT_LOST, Reason.FENCED):
            raise Violation(f"interrupted means lost: {work.name} was ended by a shutdown, and is {reason}")

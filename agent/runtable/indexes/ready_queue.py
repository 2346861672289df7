"""The instances that wait for a slot: an index of `Table` that lets the planner skip those that cannot be assigned.

    need -> job -> its instances, oldest first

A *need* is what an instance requires: an executor and labels of an agent, and slots of pools. Instances with the same
need can run on the same agents. If none of these is free, or a pool is full, the planner skips all of them at once.

Within a need the jobs take turns: after an assignment the job goes to the end. So a job with a thousand instances
delays another job by one turn only. Replays have needs of their own, so they do not delay other runs of their job.

With a policy each namespace has needs of its own, which include what its policy demands.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial
from itertools import takewhile
from operator import attrgetter, itemgetter
from typing import NamedTuple

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.access_rows import Access, scope_of
from agent.runtable.rows.model import Instance, Origin, Run
from agent.util import docker_volumes
from agent.util.pod_templates import named_by

TEST_WEIGHT = -1  # below every `priority_weight`
GIVEN = "given"  # the executor of instances that have their results from a test, and run nothing
InstanceKey = tuple[str, str]  # run id, instance
PoolKey = tuple[str, str]  # project, pool
Labels = tuple[tuple[str, str], ...]
MEMO_MAX = 4096  # needs whose policy is remembered
SUSPECT_DEATHS = 3  # after so many `agent_deaths`, an instance is a suspect


class SchedulingKey(NamedTuple):
    """What an instance requires.

    Attributes:
        constraints: labels of the agent.
        pools: the slots of each pool.
        weight: the `priority_weight` of its plan, so instances with the same need have the same weight.
        replay: the project if the run belongs to a replay or catches up; "" = neither.
        test: whether the run is a test. Tests come after everything else.
        agent: the agent that has the run's workspace; "" = any agent.
        others: the executors of the instances that will follow it to the agent of the workspace.
        durable: no ephemeral agent may run it, because it must not be repeated or its run has a workspace.
        team: `project/namespace`, if the cluster has a policy.
        barred: why the policy lets no agent run it; "" = it does not.
        user: the `run_as` of the policy.
        step, step_max: of a step with `max_active`: a name for it that has no slash, and that number.
        memory_bytes: the memory that it reserves on its agent.
        suspect: the instance itself, if it may be killing its agents (`assignment/suspects.py`).
        largest_bytes: the largest memory request of the instances that will follow it to the agent of the workspace.
    """

    executor: str
    constraints: tuple[tuple[str, str], ...] = ()
    pools: tuple[tuple[PoolKey, int], ...] = ()
    weight: int = 1
    replay: str = ""
    test: bool = False
    agent: str = ""
    others: tuple[str, ...] = ()
    durable: bool = False
    team: str = ""
    barred: str = ""
    user: str = ""
    step: str = ""
    step_max: int = 0
    memory_bytes: int = 0
    suspect: InstanceKey | None = None
    largest_bytes: int = 0


def agent_deaths(instance: Instance) -> int:
    """Return how many times in a row the agent died while an instance was running."""
    ran = (attempt for attempt in reversed(instance.current) if attempt.started_at_ms is not None and not attempt.open)
    return sum(1 for _attempt in takewhile(attrgetter("was_lost_abruptly"), ran))


def need_of(run: Run, instance: Instance, access: Access) -> SchedulingKey:
    """Return what an instance requires, by its plan and by the present policy of its namespace."""
    return _governed(access, _planned_need(run, instance), run.project, run.namespace, instance.plan.constraints)


def _governed(access: Access, need: SchedulingKey, project: str, namespace: str, labels: Labels) -> SchedulingKey:
    """Return a need with what the policy adds. labels: those of the instance's own plan."""
    policy = access.policy(project, namespace)
    if policy is None:
        return need
    team = scope_of(project, namespace)
    if need.test and need.executor == GIVEN:
        return need._replace(team=team)
    templates = named_by(labels) or [""]
    barred = (policy.refusal(team, need.executor, pod_template=name) for name in templates)
    return need._replace(
        constraints=tuple(sorted({*need.constraints, *policy.agents})),
        weight=need.weight if policy.max_priority is None else min(need.weight, policy.max_priority),
        team=team,
        barred=max(barred) or policy.volume_refusal(team, docker_volumes.named_by(labels)),
        user=policy.run_as,
    )


def _planned_need(run: Run, instance: Instance) -> SchedulingKey:
    plan = instance.plan
    pools = (((run.project, plan.pool), plan.pool_slots),) if plan.pool else ()
    replay = run.project if run.origin is Origin.REPLAY or run.catching_up else ""
    test = run.origin is Origin.TEST
    weight = TEST_WEIGHT if test else plan.priority_weight
    workspace = run.workspace
    durable = not plan.rerun or workspace is not None
    need = SchedulingKey(plan.executor, plan.constraints, pools, weight, replay, test, durable=durable)
    if plan.memory_bytes:
        need = need._replace(memory_bytes=plan.memory_bytes)
    if len(instance.attempts) >= SUSPECT_DEATHS and agent_deaths(instance) >= SUSPECT_DEATHS:
        need = need._replace(suspect=(run.id, plan.name))
    if most := plan.step_limit:  # each test has its own count
        need = need._replace(step=f"{run.id if test else run.project} {run.job} {plan.in_job}", step_max=most)
    if workspace is None or plan.sensor is not None:
        return need
    if not plan.needs_files:
        return need if workspace.lost else need._replace(agent=workspace.agent)
    if workspace.agent:
        return need._replace(agent=workspace.agent)
    others = tuple(executor for executor in workspace.executors if executor != plan.executor)
    return need._replace(constraints=workspace.constraints, others=others, largest_bytes=workspace.memory_bytes)


@dataclass(slots=True)
class JobQueue:
    """The waiting instances of one job with one need.

    Attributes:
        turn: the job with the lowest is next.
        keys: each with the time since which it waits.
    """

    turn: int
    keys: dict[InstanceKey, int] = field(default_factory=dict)


@dataclass(slots=True)
class TeamQueue:
    """The turn of a namespace with waiting instances, as in `JobQueue`, and their needs."""

    turn: int
    needs: dict[SchedulingKey, None] = field(default_factory=dict)


class Waiting:
    """The index. `needs` and `teams` are read only; within a need the jobs are in the order of their turns."""

    def __init__(self, access: Access) -> None:
        """Create an empty index. Another policy needs a new one."""
        self._governed = None if access.namespaces is None else lru_cache(MEMO_MAX)(partial(_governed, access))
        self.teams: dict[str, TeamQueue] = {}
        self.needs: dict[SchedulingKey, dict[JobKey, JobQueue]] = {}
        self._turn = 0

    def add(self, run: Run, instance: Instance) -> None:
        """Add an instance, as the last of its job. A job that did not wait becomes the last job."""
        need = self._need(run, instance)
        queues = self.needs.setdefault(need, {})
        queue = queues.get((run.project, run.job))
        if queue is None:
            queue = queues[run.project, run.job] = JobQueue(self._next())
            if len(queues) == 1:
                self.teams.setdefault(need.team, TeamQueue(queue.turn)).needs[need] = None
        queue.keys.setdefault((run.id, instance.plan.name), instance.since_ms)

    def add_again(self, run: Run, instances: Sequence[Instance]) -> None:
        """Add instances of a run whose need has changed. They stay before those of their job that came later."""
        for instance in instances:
            self.add(run, instance)
        for need in {self._need(run, instance) for instance in instances}:
            queue = self.needs[need][run.project, run.job]
            queue.keys = dict(sorted(queue.keys.items(), key=itemgetter(1)))

    def remove(self, run: Run, instance: Instance, *, served: bool) -> None:
        """Remove an instance. served: it was assigned, so its job and its namespace go to the end."""
        need = self._need(run, instance)
        job = (run.project, run.job)
        queues = self.needs[need]
        team = self.teams[need.team]
        queue = queues[job]
        del queue.keys[run.id, instance.plan.name]
        if served and need.team:
            team.turn = self._next()
        if not queue.keys:
            del queues[job]
            if not queues:
                del self.needs[need], team.needs[need]
            if not team.needs:
                del self.teams[need.team]
        elif served:
            queue.turn = self._next()
            queues[job] = queues.pop(job)

    def in_turn(self, need: SchedulingKey) -> Iterator[tuple[int, InstanceKey]]:
        """Yield the instances of a need in the order of assignment: the first of each job, then the second of each, ...

        Yields (turn, instance). Turns ascend and can be compared between needs. Reads the index lazily.
        """
        round_ = ((queue.turn, iter(queue.keys)) for queue in self.needs[need].values())
        while True:
            again = []
            for turn, keys in round_:
                key = next(keys, None)
                if key is not None:
                    yield turn, key
                    again.append((turn + self._turn, keys))
            if not again:
                return
            round_ = (entry for entry in again)

    def _need(self, run: Run, instance: Instance) -> SchedulingKey:
        """Return `need_of`, which is the same for many instances."""
        need = _planned_need(run, instance)
        if self._governed is None:
            return need
        return self._governed(need, run.project, run.namespace, instance.plan.constraints)

    def _next(self) -> int:
        self._turn += 1
        return self._turn

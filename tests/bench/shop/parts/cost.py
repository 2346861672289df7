"""The CPU time of an idle agent, of a trivial run, and of work at ten times the number.

It includes the agent's supervisors and tasks, but not its watchdog. The two sides of a ratio take turns, so that a
change in the load of the machine affects both.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from tests.bench.shop.bench import Bench, Release, Row, ratio
from tests.bench.shop.project import job
from tests.bench.shop.sites import Agent, Site, until
from tests.bench.shop.usage import tree_cpu_s

FULL_JOBS: Final = 5000  # a smaller project makes the numbers below smaller
ITEMS: Final = 100
PIPELINE_RUNS: Final = 20
SLEEPERS: Final = 50
IDLE_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Side:
    """One side of a ratio. work: does so many units of work on the agent. rest: share of a core to subtract."""

    agent: Agent
    work: Callable[[], object]
    units: int
    rest: float = 0.0


def measure(bench: Bench) -> Iterator[Row]:
    """Measure all rows."""
    share = min(1.0, bench.jobs / FULL_JOBS)
    with Site(bench) as site:
        (agent,) = site.found()
        yield _items(agent, max(2, round(ITEMS * share)))
        yield _pipeline(agent, max(2, round(PIPELINE_RUNS * share)))
    yield from _beside(bench, max(2, round(SLEEPERS * share)))
    if bench.baseline is not None:
        yield from _trivial(bench, bench.baseline)
        yield _idle(bench, bench.baseline)


def in_turns(what: str, one: Side, other: Side, rounds: int) -> Row:
    """Return the ratio of the CPU time for a unit of work."""
    used_ms = [0.0, 0.0]
    for turn in range(rounds):
        for place, side in ((0, one), (1, other))[:: -1 if turn % 2 else 1]:
            before_s, began_s = tree_cpu_s(side.agent.pid), time.monotonic()
            side.work()
            used_s = tree_cpu_s(side.agent.pid) - before_s - side.rest * (time.monotonic() - began_s)
            used_ms[place] += 1000 * used_s / side.units / rounds
    return ratio(what, used_ms[0], used_ms[1], "ms")


def _rest(agents: Sequence[Agent]) -> float:
    """Return the share of a core that each of these agents takes without new work."""
    before_s, began_s = sum(tree_cpu_s(agent.pid) for agent in agents), time.monotonic()
    time.sleep(IDLE_S)
    return (sum(tree_cpu_s(agent.pid) for agent in agents) - before_s) / (time.monotonic() - began_s) / len(agents)


def singly(agent: Agent, name: str, runs: int) -> None:
    """Run a job several times, one run after the other."""
    for _ in range(runs):
        run = agent.wait(agent.submit(name))
        assert run["state"] == "success", run


def _items(agent: Agent, few: int) -> Row:
    for count in (few, 10 * few):
        values = ",".join(f"v{number}" for number in range(count))
        agent.put_jobs(job(f"each{count}", "echo {{ .item }}", "mock", f'  for_each: {{values: "{values}"}}\n'))
    singly(agent, f"each{few}", 1)
    large = Side(agent, partial(singly, agent, f"each{10 * few}", 1), 10 * few)
    small = Side(agent, partial(singly, agent, f"each{few}", 5), 5 * few)
    return in_turns(f"cost of an item, {10 * few:,} against {few}", large, small, rounds=2)


def _pipeline(agent: Agent, few: int) -> Row:
    def run(length: int, times: int) -> None:
        for _ in range(times):
            found = agent.api(f"/projects/p/jobs/chain{length}-0/pipelines", {"scope": "downstream"})["pipeline"]
            while found["state"] in {"queued", "running"}:
                found = agent.api(f"/pipelines/{found['id']}/wait?timeout=60")["pipeline"]
            assert (found["state"], len(found["runs"])) == ("success", length)

    for length in (few, 10 * few):
        after = ["", *(f"dependencies: [{{job: chain{length}-{number}}}]\n" for number in range(length - 1))]
        agent.put_jobs(*(job(f"chain{length}-{number}", more=after[number]) for number in range(length)))
    run(few, 1)
    large, small = Side(agent, partial(run, 10 * few, 1), 10 * few), Side(agent, partial(run, few, 5), 5 * few)
    return in_turns(f"cost of a run in a pipeline, {10 * few} against {few}", large, small, rounds=2)


def _beside(bench: Bench, few: int) -> Iterator[Row]:
    with Site(bench) as one, Site(bench) as other:
        sides, sleepers = [], list[tuple[Agent, str]]()
        try:
            for site, count in ((one, 10 * few), (other, few)):
                (agent,) = site.found(1, "--slots", str(count + 8))
                agent.put_jobs(job("sleep", "exec sleep 900"), job("short"))
                sleepers.extend((agent, agent.submit("sleep")) for _ in range(count))
                until(partial(_all_run, agent, count), "the sleeping tasks")
                singly(agent, "short", 5)
                sides.append(Side(agent, partial(singly, agent, "short", 20), 20))
            large, small = sides
            yield in_turns(f"cost of a run beside {10 * few} running ones, against {few}", large, small, rounds=4)
            rests = _rest([large.agent]), _rest([small.agent])
            what = "the same, without what the sleeping tasks cost meanwhile"
            yield in_turns(what, replace(large, rest=rests[0]), replace(small, rest=rests[1]), rounds=4)
        finally:
            _cancel(sleepers)  # they would outlive their agents


def _all_run(agent: Agent, count: int) -> bool:
    return agent.metric("prime_attempts_started_total") >= count


def _cancel(runs: Sequence[tuple[Agent, str]]) -> None:
    for agent, run in runs:
        agent.api(f"/runs/{run}/cancel", {})
    for agent, run in runs:
        agent.wait(run)


def _trivial(bench: Bench, baseline: Release) -> Iterator[Row]:
    with Site(bench) as new, Site(bench, baseline) as old:
        agents = [*new.found(), *old.found()]
        for agent in agents:
            agent.put_jobs(job("short"))
            agent.burst("short", 20)
        one, other = (Side(agent, partial(agent.burst, "short", 64), 64) for agent in agents)
        yield in_turns(f"CPU of a trivial run, against {baseline.name}", one, other, rounds=6)
        one, other = (Side(agent, partial(singly, agent, "short", 20), 20) for agent in agents)
        yield in_turns("the same, one run at a time", one, other, rounds=6)


def _idle(bench: Bench, baseline: Release) -> Row:
    with Site(bench) as new, Site(bench, baseline) as old:
        clusters = new.found(3), old.found(3)
        time.sleep(IDLE_S / 2)
        one, other = (100 * _rest(agents) for agents in clusters)
    return ratio(f"CPU of an idle agent of three, against {baseline.name}", one, other, "% of a core")

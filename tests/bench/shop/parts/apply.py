"""What `validate`, `plan` and `apply` cost, command and agent together."""

from __future__ import annotations

from collections.abc import Iterator
from statistics import median

from tests.bench.shop import project
from tests.bench.shop.bench import Bench, Row, note, ratio
from tests.bench.shop.sites import Agent, Site

JOB = "mart/t7"


def measure(bench: Bench) -> Iterator[Row]:
    """Validate and apply the project. Then change one job, and plan and apply that in each way."""
    stalls_ms: list[float] = []
    with Site(bench) as site:
        validate_s, first_s, agent = _from_nothing(site, bench.jobs, stalls_ms)
        one_s = site.cli("job", "validate", JOB)
        plan_s = _plan_one_edit(site, agent)
        rows = []
        for number, (how, path) in enumerate((("the whole project", ()), ("its path", (JOB,)))):
            with (site.project / JOB / "assets/query.sql").open("a") as query:
                query.write(f"left join `lake.raw.t{number}` using (id)\n")  # a new upstream
            for command, expected in (("plan", " 1 changed, "), ("apply", "applied ")):
                used_s = _command(site, agent, stalls_ms, command, *path)
                assert expected in site.output, site.output
                rows.append(
                    ratio(f"{command} of one changed job by {how}, against the first apply", used_s, first_s, "s")
                )
    yield from rows
    yield ratio("validate of one job, against all", one_s, validate_s, "s")
    yield Row("longest stall of the loop, by plan and apply", f"{max(stalls_ms):.0f} ms")
    if bench.baseline is None:
        yield Row("first apply; validate", f"{first_s:.1f} s; {validate_s:.1f} s")
        return
    with Site(bench, bench.baseline) as site:
        old_validate_s, old_first_s, agent = _from_nothing(site, bench.jobs, [])
        old_plan_s = _plan_one_edit(site, agent)
    yield ratio(f"plan of one edit, against {bench.baseline.name}", plan_s, old_plan_s, "s")
    yield ratio(f"first apply, against {bench.baseline.name}", first_s, old_first_s, "s")
    yield ratio(f"validate, against {bench.baseline.name}", validate_s, old_validate_s, "s")


def _plan_one_edit(site: Site, agent: Agent) -> float:
    """Return the median CPU seconds of planning the whole project after one query was edited."""
    with (site.project / JOB / "assets/query.sql").open("a") as query:
        query.write("-- edited\n")
    return median(_command(site, agent, [], "plan") for _ in range(5))


def _from_nothing(site: Site, jobs: int, stalls_ms: list[float]) -> tuple[float, float, Agent]:
    """Return the CPU seconds of `validate` and of the first apply, and the agent that has the project."""
    project.generate(site.project, jobs)
    validate_s = site.cli("job", "validate")
    note(f"{site.release.name}: job validate", command_s=validate_s)
    (agent,) = site.found()
    site.cli("cluster", "drain", agent.api("/cluster")["agents"][0]["id"], agent=agent)  # no run starts meanwhile
    site.cli("plugin", "apply", agent=agent)
    return validate_s, _command(site, agent, stalls_ms, "apply"), agent


def _command(site: Site, agent: Agent, stalls_ms: list[float], *words: str) -> float:
    """Run a command of `prime job`, and return the CPU seconds of the command and the agent."""
    with agent.measured(f"job {' '.join(words)}") as cost:
        command_s = site.cli("job", *words, agent=agent)
    note(f"{site.release.name}: job {' '.join(words)}", command_s=command_s)
    stalls_ms.append(cost.stall_ms)
    return command_s + cost.cpu_s

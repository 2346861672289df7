"""What a list costs a team with grants on some namespaces, against the same list for a viewer of everything."""

from __future__ import annotations

import random
import shutil
import statistics
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from tests.bench.shop import project
from tests.bench.shop.bench import Bench, Row, note
from tests.bench.shop.sites import DAY_S, Agent, Site, until
from tests.bench.shop.usage import cpu_s

ALL, SMALL, LARGE = "all", "1 %", "79 %"
TEAMS: Final = {ALL: ("*",), SMALL: ("shop/small",), LARGE: ("shop/core", "shop/mart", "shop/report")}
ROUNDS: Final = 15
DAYS: Final = 2  # of history


def measure(bench: Bench) -> Iterator[Row]:
    """Give each job a history, and ask for each list. Repeat that at midnight, while a run of each job waits."""
    with Site(bench) as site:
        project.generate(site.project, bench.jobs)
        page = _add_small_team(site.project, max(1, bench.jobs // 100))  # every team can fill a page of this size
        midnight_s = (time.time() // DAY_S - 1) * DAY_S  # with a clock that is ahead, new files would count as old
        site.shift_s = midnight_s - 3590 - time.time()
        (agent,) = site.found()
        site.cli("plugin", "apply", agent=agent)
        site.cli("job", "apply", agent=agent)
        site.cli("cluster", "drain", agent.api("/cluster")["agents"][0]["id"], agent=agent)  # all runs will wait
        jobs = [job["name"] for job in agent.api("/projects/shop/jobs")["jobs"]]
        _import_history(agent, jobs, midnight_s)
        tokens = {
            team: agent.api("/tokens", {"name": f"t{number}", "grants": [f"viewer@{one}" for one in scopes]})["token"]
            for number, (team, scopes) in enumerate(TEAMS.items())
        }
        lists = {"jobs": f"/jobs?limit={page}", "finished runs": f"/runs?limit={page}"}
        for what, path in (lists | {"overview": "/overview?consistent=true"}).items():
            yield _compare(agent, tokens, what, path)

        site.restart_at(midnight_s - 10 - len(jobs) / 200)
        until(lambda: site.now_s() > midnight_s, "midnight")
        until(lambda: agent.metric("prime_runs_unfinished") >= len(jobs), "the runs of midnight", pause_s=3)
        yield _compare(agent, tokens, "runs at midnight", lists["finished runs"])
        yield _compare(agent, tokens, "overview at midnight", "/overview?consistent=true")


def _add_small_team(root: Path, count: int) -> int:
    """Move some reports into the namespace `small`, and return their number."""
    (root / "small").mkdir()
    shutil.copy(root / "report/this.yaml", root / "small")
    for number in range(count):
        (root / f"report/t{number}").rename(root / f"small/t{number}")
    with (root / "optimus.yaml").open("a") as settings:
        settings.write("- {name: small, job: {path: small}}\n")
    return count


def _import_history(agent: Agent, jobs: Sequence[str], midnight_s: float) -> None:
    """Import successful ticks of all jobs, the teams mixed."""

    def report(job: str, at: str) -> None:
        sent = {"scheduled_at": at, "state": "success"}
        agent.api(f"/projects/shop/jobs/{job}/imported", sent)

    days = [datetime.fromtimestamp(midnight_s - back * DAY_S, UTC).isoformat() for back in range(DAYS, 0, -1)]
    mixed = random.Random(1).sample(jobs, len(jobs))
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(report, mixed * DAYS, [day for day in days for _job in mixed]))


def _compare(agent: Agent, tokens: Mapping[str, str], what: str, path: str) -> Row:
    """Return the median CPU time of a request for each team. A write before each one outdates the cached overview."""
    took_ms: dict[str, list[float]] = {team: [] for team in tokens}
    for number in range(ROUNDS):
        for team, token in tokens.items():
            agent.api("/projects/shop/secrets/UNUSED", {"value": f"{number} {team}"}, "PUT")
            agent.token, before_s = token, cpu_s(agent.pid)
            agent.raw(f"/api/v1{path}")
            took_ms[team].append(1000 * (cpu_s(agent.pid) - before_s))
            agent.token = ""
    small, large, whole = (statistics.median(took_ms[team]) for team in (SMALL, LARGE, ALL))
    note(what, small_ms=small, large_ms=large, all_ms=whole)
    return Row(
        f"{what}, for teams with {SMALL} and {LARGE} of the jobs, against unfiltered",
        f"{small / whole:.2f} x; {large / whole:.2f} x",
        f"{small:.1f} ms and {large:.1f} ms against {whole:.1f} ms",
    )

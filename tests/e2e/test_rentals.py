"""examples/rentals with real Python packages, SQL and dbt: its own tests, and a month on three hosts and PostgreSQL."""

from __future__ import annotations

import csv
import os
import shutil
from collections import Counter
from datetime import date, timedelta
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import psycopg
import pytest

from agent.config.task_environment import DEVELOPMENT
from tests.cli.terminal import Answer, prime
from tests.e2e.cluster import Cluster, Member
from tests.framework.effort import effort
from tests.framework.postgresql import NoDatabase, own_server, without_database
from tests.framework.waiting import until
from tests.plugins.real_packages import CACHE, DBT_DUCKDB, DBT_POSTGRES

pytestmark = pytest.mark.timeout(900)

EXAMPLE = Path(__file__).parents[2] / "examples" / "rentals"
PROFILE = """
rentals:
  target: main
  outputs:
    main: {{type: postgres, host: {host}, port: 5432, user: postgres, password: "", dbname: postgres, schema: public}}
"""
FIRST_DAY = date(2025, 6, effort(short=18, long=1))  # each day starts two Python tasks
BAD_DAY = date(2025, 6, 26)


def edit(file: Path, old: str, new: str) -> None:
    assert file.read_text().count(old) == 1
    file.write_text(file.read_text().replace(old, new))


def exported_cents() -> Counter[date]:
    sums: Counter[date] = Counter()
    for row in csv.DictReader((EXAMPLE / "exports" / "rentals.csv").read_text().splitlines(), delimiter=";"):
        day, month, year = map(int, row["started"][:10].split("."))
        sums[date(year, month, day)] += int(row["price"].replace(",", ""))
    return sums


def own_disk(member: Member, hidden: list[Path]) -> None:
    """Hide folders from an agent and its tasks. That needs root; otherwise only their data directories differ."""
    if os.geteuid() == 0:
        hide = "".join(f"mount -t tmpfs none {folder} && " for folder in hidden)
        member.prefix = ["unshare", "--mount", "sh", "-c", hide + 'exec "$@"', "sh"]


def test_its_own_tests_pass() -> None:
    done = prime("test", EXAMPLE, env={"PRIME_PYTHON_CACHE": str(CACHE)})
    assert done.code == 0, done.out + done.err


@pytest.mark.failover
def test_a_month_with_a_killed_agent_and_a_bad_day_ends_with_the_sums_of_the_source(tmp_path: Path) -> None:
    project, three = shutil.copytree(EXAMPLE, tmp_path / "project"), Cluster(tmp_path, short_leases=True)
    for member in three.members:
        member.data_dir.mkdir(mode=0o700)
        member.options += ("--python-cache", str(CACHE), "--task-environment", ",".join(DEVELOPMENT))
        own_disk(member, [project, *(other.data_dir for other in three.members if other is not member)])

    def typed(*words: str, code: int = 0) -> Answer:
        hosts = ",".join(one.url for one in three.up)
        done = prime(*words, folder=project, env={"PRIME_HOST": hosts, "PRIME_PYTHON_CACHE": str(CACHE)})
        assert done.code == code, done.out + done.err
        return done

    try:
        with own_server() as server, psycopg.connect(server.url, autocommit=True) as warehouse:

            def cents(table: str) -> dict[date, int]:
                return dict(warehouse.execute(f"SELECT day, sum(cents) FROM {table} GROUP BY day").fetchall())

            three.start()
            edit(project / "optimus.yaml", "duckdb:////tmp/bicycles.duckdb", server.url)
            edit(project / "optimus.yaml", DBT_DUCKDB.split()[1], DBT_POSTGRES.split()[1])
            edit(project / "optimus.yaml", "/tmp/bicycle-reports", str(tmp_path / "reports"))
            edit(project / "optimus.yaml", "pool.warehouse: 1", "pool.warehouse: 3")
            (host,) = parse_qs(urlsplit(server.url).query)["host"]
            (project / "dbt" / "profiles.yml").write_text(PROFILE.format(host=host))
            edit(project / "exports" / "rentals.csv", "08:20;Harbour;57;9,55", "08:20;Harbour;57;955")
            for file in ("rental_jobs.py", "load/job.yaml"):
                edit(project / "jobs" / file, "2025-05-31", str(FIRST_DAY - timedelta(1)))
            typed("job", "apply")

            for job in ("extract", "load"):  # they create the tables
                typed("replay", "create", job, str(FIRST_DAY), "--wait")
            days = (str(FIRST_DAY + timedelta(1)), "2025-06-23")
            typed("replay", "create", "extract", *days, "--parallel", "3", "--wait")
            month = ("replay", "create", "load", *days, "--parallel", "3", "--request-id", "m")
            typed(*month)
            until(lambda: len(cents("rentals")) > effort(short=1, long=5), "some days are loaded", 300)
            three.leader().kill()
            typed(*month, "--wait")
            typed("replay", "create", "extract", "2025-06-24", "2025-06-30", "--downstream", "--wait", code=1)

            assert len(exported_cents()) == 30
            source = {day: value for day, value in exported_cents().items() if day >= FIRST_DAY - timedelta(1)}
            assert cents("rentals") == {day: value for day, value in source.items() if day != BAD_DAY}
            assert not (tmp_path / "reports").exists()
            found = typed("problems", "--check", "-o", "json", code=1).json()
            assert (found["problem_count"], found["open_ticks"]) == (1, 4)

            edit(project / "exports" / "rentals.csv", ";955\n", ";9,55\n")
            typed("job", "apply")
            typed("repair", "--yes", "--wait")
            typed("problems", "--check")
            assert cents("rentals") == cents("station_days") == source
            lines = (tmp_path / "reports" / "2025-06-23.md").read_text().splitlines()[4:]
            reported = sum(int(line.split("|")[4].replace(".", "")) for line in lines)
            assert reported == sum(value for day, value in source.items() if day >= date(2025, 6, 23))
    except NoDatabase as reason:
        without_database(reason)
    finally:
        three.stop()

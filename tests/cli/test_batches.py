"""Batched SQL on real databases: a whole year, row counts, the plan's hint, and tests with `with.batch`."""

from __future__ import annotations

import json
import re
import sqlite3
import subprocess
import sys
from contextlib import closing
from datetime import date
from urllib.request import urlopen

import pytest

from agent.project import children
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.framework.effort import effort
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE

pytestmark = [pytest.mark.system, pytest.mark.e2e]

DAYS = "day >= '{{ .START_DATE }}' AND day < '{{ .END_DATE }}'"
LOCAL_DAYS = f"""
DELETE FROM %(table)s WHERE {DAYS};
INSERT INTO %(table)s SELECT (sold AT TIME ZONE 'Europe/Berlin')::date, count(*) FROM hourly_sales
WHERE sold >= '{{{{ .DSTART }}}}' AND sold < '{{{{ .DEND }}}}' GROUP BY 1;
"""
HOURLY_SALES = """
CREATE TABLE hourly_sales AS SELECT sold FROM generate_series(
    timestamptz '2023-12-30 00:00:00+00', timestamptz '2025-01-03 00:00:00+00', interval '1 hour') AS hours(sold);
CREATE TABLE together (day date, sales bigint);
CREATE TABLE singly (day date, sales bigint);
"""
EXECUTE = """
import sys
with __import__(sys.argv[1]).connect(sys.argv[2]) as connection:
    cursor = connection.execute(sys.argv[3])
    for row in cursor.fetchall() if cursor.description else ():
        print(*row)
"""
TOTALS = f"""
CREATE TABLE IF NOT EXISTS totals (day, amount);
CREATE TEMP TABLE sales AS SELECT '2024-03-01' AS day, 10 AS amount UNION VALUES ('2024-03-03', 30);
DELETE FROM totals WHERE {DAYS};
INSERT INTO totals SELECT min(day), sum(amount) FROM sales WHERE {DAYS} %s;
"""
FUNCTION = """
import prime

@prime.job(cron="0 2 * * *", start="2024-01-01", window="1d", batch_size=30, partitions=["eu"])
def export(run, path: str = ""):  # prime: ignore partitions, batch_size
    with open(path, "a") as file:
        file.writelines(str(day.day) for day in %s)
"""


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    agent = AgentProcess(tmp_path_factory.mktemp("agent") / "data", "--executors", "process", "--tests")
    agent.start()
    yield agent.url
    agent.leave()


class Project:
    def __init__(self, root, host):
        self.root = root
        self.host = host
        settings = f"project: {{name: {root.name}}}\nnamespaces: [{{name: data, job: {{path: jobs}}}}]\n"
        write(root, {"optimus.yaml": settings, "environments.yaml": f"test: {{host: '{host}', tests: allowed}}\n"})

    def job(self, name, url, query, size, **config):
        config = {"URL": url, "TABLE": name, "QUERY": query, "INSTALL": "false", "PYTHON": sys.executable} | config
        zone = {"location": "Europe/Berlin"}
        spec = {
            "version": 3,
            "name": name,
            "owner": "me",
            "schedule": {"interval": "0 4 * * *", "start_date": "2024-01-01", "end_date": "2025-02-01", **zone},
            "behavior": {"batch_size": size, "needs_ticks": "all", "max_active_runs": 1},
            "task": {"name": "sql", "window": {"size": "1d", **zone}, "config": config},
        }
        write(self.root, {f"jobs/{name}/job.yaml": json.dumps(spec)})

    def __call__(self, line):
        done = prime("--host", self.host, *line.split(), "-o", "json", folder=self.root)
        assert done.code == 0, done.out + done.err
        return done.json()

    def backfill(self, job, first, last):
        return self(f"backfill {job} --from {first} --to {last} --yes --wait")["repair"]["executions"]

    def test(self, job, values, expect):
        case = {"name": "batch", "job": job, "scope": "job", "with": {"batch": 3} | values, "given": {"all": "real"}}
        tests = {"version": 1, "at": "2024-03-04T03:00:00Z", "tests": [case | {"expect": expect}]}
        write(self.root, {"jobs/batch.test.yaml": json.dumps(tests)})
        done = prime("test", "-o", "json", folder=self.root)
        assert done.out, done.err
        return done.json()["tests"][0]


@pytest.fixture
def project(tmp_path, host):
    return Project(tmp_path, host)


@pytest.mark.parametrize("database", ["postgresql", "duckdb"])
def test_a_batched_year_equals_its_single_days_across_both_clock_changes(project, request, monkeypatch, database):
    if database == "duckdb":
        (project.root / "in").mkdir()
        monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
        python = children.installed(project.root, {"PACKAGES": "duckdb>=1.1 pytz"})[0]
        driver, address = "duckdb", str(project.root / "shop.duckdb")
        url = f"duckdb:///{address}"
    else:
        python, driver = sys.executable, "psycopg"
        url = address = request.getfixturevalue("postgresql_url")

    def execute(script):
        return subprocess.check_output([python, "-c", EXECUTE, driver, address, script], text=True).splitlines()

    execute(HOURLY_SALES)
    for table, size in (("together", 91), ("singly", 1)):  # the first batch ends with the 23-hour day
        project.job(table, url, LOCAL_DAYS % {"table": table}, size, PYTHON=python)
    project("job apply")
    year = ("2024-01-01", "2024-12-31")
    assert project.backfill("together", *year) == 5
    periods = effort(short=[("2024-03-30", "2024-04-01"), ("2024-10-26", "2024-10-28")], long=[year])
    single_days = sum(project.backfill("singly", *period) for period in periods)

    together, singly = execute("TABLE together"), execute("TABLE singly")
    execute("DROP TABLE hourly_sales; DROP TABLE together; DROP TABLE singly")
    assert len(together) == len({*together}) == 366
    assert {row for row in together if not row.endswith(" 24")} == {"2024-03-31 23", "2024-10-27 25"}
    assert len(singly) == len({*singly} & {*together}) == single_days


def test_an_empty_batch_makes_all_its_days_doubtful_and_a_full_one_is_no_baseline(project):
    path = project.root / "shop.db"
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.executescript("CREATE TABLE sales (day); CREATE TABLE copied (day)")
        connection.executemany("INSERT INTO sales VALUES (?)", [(f"2024-03-{day:02}",) for day in range(1, 32)] * 20)
    query = f"DELETE FROM copied WHERE {DAYS}; INSERT INTO copied SELECT day FROM sales WHERE {DAYS}"
    project.job("copied", f"sqlite:///{path}", query, 100)
    project("job apply")
    for first, last in ((1, 10), (17, 17), (18, 31)):
        project.backfill("copied", date(2024, 3, first), date(2024, 3, last))
    assert project("problems")["doubtful_tick_count"] == 0

    project.backfill("copied", "2024-04-01", "2024-05-10")
    assert project("problems")["doubtful_tick_count"] == 40
    assert project("repair --all --dry-run")["plan"]["executions"] == 40


def test_the_metrics_count_each_run_and_each_execution_once(project):
    def finished(what):
        with urlopen(f"{project.host}/metrics") as response:
            lines = response.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"prime_{what}_finished_total"))

    project.job("totals", f"sqlite:///{project.root}/shop.db", TOTALS % "GROUP BY day", 3)
    project("job apply")
    runs, executions = finished("runs"), finished("executions")
    project.backfill("totals", "2024-03-01", "2024-03-04")
    assert (finished("runs") - runs, finished("executions") - executions) == (4, 2)


def test_no_batch_starts_after_an_old_copy_of_the_python_plugin_is_applied(project):
    write(project.root, {"jobs/jobs.py": FUNCTION % "[run.day]"})
    project("job apply")
    assert prime("plugin", "add", "python", folder=project.root).code == 0
    plugin = project.root / "plugins" / "optimus-plugin-python.yaml"
    plugin.write_text(re.sub(r".*/(_typed|_file_patterns)\.py\n", "", plugin.read_text()))  # as in 0.27.0
    for file in (project.root / "plugins").rglob("*.py"):
        file.write_text(file.read_text().replace("PRIME_BATCH_TICKS", "UNKNOWN"))
    project("plugin apply")

    backfill = "backfill export --from 2024-03-01 --to 2024-03-03 --dry-run"
    assert "--batch-size 1" in prime("--host", project.host, *backfill.split(), folder=project.root).err
    assert len(project(f"{backfill} --batch-size 1")["plan"]["ticks"]) == 3


def test_a_long_plan_mentions_the_key_once_if_the_sql_could_be_batched(project):
    for name in ("first", "second"):
        project.job(name, "sqlite:////a.db", TOTALS % "GROUP BY day", 1)
    project.job("daily", "sqlite:////a.db", "INSERT INTO daily VALUES ('{{ .START_DATE }}')", 1)
    project("job apply")

    def mentions(options):
        return str(project(f"backfill {options} --from 2024-03-01 --dry-run")["plan"]["notes"]).count("batch_size")

    assert [mentions(options) for options in ("--to 2024-04-30", "--to 2024-04-29", "daily --to 2024-04-30")] == [
        1,
        0,
        0,
    ]


@pytest.mark.parametrize(
    ("rest", "state"),
    [
        ("/* prime: ignore batch_size */", "failed"),
        ("GROUP BY day", "passed"),
        ("LIMIT 0 /* prime: ignore batch_size */", "error"),
    ],
)
def test_a_batch_test_compares_the_selected_rows(project, rest, state):
    project.job("totals", "{{ .secret.DB }}", TOTALS % rest, 30, COMPARE=f"SELECT * FROM totals WHERE {DAYS}")
    result = project.test("totals", {"secrets": {"DB": "sqlite:///{{ .test.dir }}/shop.db"}}, {"state": "success"})
    assert result["state"] == state, result
    assert [one["key"] for one in result["differences"]] == ["with.batch"] * (state == "failed")


@pytest.mark.parametrize(
    ("days", "content", "state"),
    [("run.days", "123", "passed"), ("[run.start]", "1", "failed"), ("[run.start]", "123", "failed")],
)
def test_a_batch_test_expects_its_files_both_times(project, days, content, state):
    write(project.root, {"jobs/jobs.py": FUNCTION % days})
    result = project.test("export", {"params": {"path": "{{ .test.dir }}/days"}}, {"file:days": content})
    assert result["state"] == state, result

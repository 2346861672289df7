"""A daily load, a full dbt build and a daily report on DuckDB, through a failed day and late rows."""

from __future__ import annotations

import json

import pytest

from agent.config.task_environment import DEVELOPMENT
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE, DBT_DUCKDB

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(600)]

JOBS = """
# /// script
# dependencies = {dependencies}
# ///
import json, pathlib, duckdb, prime
HERE = pathlib.Path({folder!r})
DAYS = dict(start="2024-03-01", schedule={{"end_date": "2024-03-20"}})

@prime.job(cron="0 2 * * *", window="1d", **DAYS)
def load(run):
    amounts = json.loads((HERE / "source.json").read_text())[str(run.day)]
    with duckdb.connect(HERE / "shop.duckdb") as db:
        db.execute("create table if not exists orders (day date, amount int)")
        db.execute("delete from orders where day = ?", [run.day])
        db.execute("insert into orders select ?, unnest(?)", [run.day, amounts])

task, latest = {{"name": "dbt", "config": {{"PACKAGES": {packages!r}}}}}, {{"needs_ticks": "latest"}}
prime.spec("models", cron="0 3 * * *", needs=[load], files=["dbt"], task=task, behavior=latest, **DAYS)

@prime.job(cron="0 4 * * *", window="1d", needs=["models"], **DAYS)
def report(run):
    with duckdb.connect(HERE / "shop.duckdb") as db:
        (total,) = db.execute("select coalesce(sum(total), 0) from revenue where day = ?", [run.day]).fetchone()
    (HERE / f"{{run.day}}.report").write_text(str(total))
"""


@pytest.fixture
def agent(tmp_path):
    options = ("--executors", "process", "--python-cache", str(CACHE), "--task-environment", ",".join(DEVELOPMENT))
    one = AgentProcess(tmp_path / "agent", *options)
    one.start()
    yield one
    one.leave()


def test_one_repair_mends_a_failed_load_and_another_one_late_rows_p13(agent, tmp_path):
    folder, source = tmp_path / "project", {"2024-03-01": [1, 2], "2024-03-03": [30]}
    files = {
        "optimus.yaml": "{project: {name: shop}, namespaces: [{name: n, job: {path: jobs}}]}",
        "jobs/jobs.py": JOBS.format(folder=str(tmp_path), packages=DBT_DUCKDB, dependencies=DBT_DUCKDB.split()),
        "dbt/dbt_project.yml": "{name: shop, profile: shop, models: {+materialized: table}}",
        "dbt/profiles.yml": f"shop: {{target: a, outputs: {{a: {{type: duckdb, path: {tmp_path}/shop.duckdb}}}}}}",
        "dbt/models/revenue.sql": "select day, sum(amount) as total from orders group by day",
    }
    write(folder, files)

    def typed(words, code=0):
        done = prime("--host", agent.url, *words.split(), folder=folder, env={"PRIME_PYTHON_CACHE": str(CACHE)})
        assert done.code == code, done.out + done.err
        return done

    def gives_the_sums(words, code=0):
        (tmp_path / "source.json").write_text(json.dumps(source))
        typed(f"{words} --yes --wait --parallel 1", code)
        reports = {file.stem: int(file.read_text()) for file in tmp_path.glob("*.report")}
        assert reports == {day: sum(amounts) for day, amounts in source.items()}
        found = typed("problems -o json").json()
        return found["open_ticks"] + found["stale_ticks"]

    typed("job apply")
    assert gives_the_sums("backfill --from 2024-03-01 --to 2024-03-03", 1) == 2
    source["2024-03-02"] = [122]
    assert gives_the_sums("repair") == 0
    manual = typed("job run load --day 2024-03-01 --wait -o json").json()["run"]["id"]
    source["2024-03-01"].append(50)
    assert manual in typed("run mark load failed --day 2024-03-01 --reason late").err
    assert gives_the_sums("repair --stale") == 0

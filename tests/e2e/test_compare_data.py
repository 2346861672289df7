"""`compare_data` on a real agent: functions, steps, items, a script and SQL, and no hash in anything that it shows."""

import json
import re

import pytest

from tests.e2e.value_jobs import Project

JOBS = """
import json

SOURCE = Path("@ROOT@/source.json")
COMPARED = {"compare_data": True, **DAILY}


@prime.job(writes=["raw.orders"], **COMPARED, **KEYS)
def orders(run):
    prime.wrote("raw.orders", json.loads(SOURCE.read_text()))
    return bytes(2 * 2**20)


@prime.job(after=orders, **KEYS)
def report(run):
    return 1


def shops():
    return ["a", "b"]


@prime.step(for_each=shops)
def load(item):
    prime.wrote(f"raw.{item}", [(item, SOURCE.read_text())])


@prime.job(steps=[shops, load], writes=["raw.a", "raw.b"], **COMPARED, **KEYS)
def stepped(load):
    pass


@prime.job(writes=["raw.counted"], **COMPARED, **KEYS)
def counted(run):
    prime.wrote("raw.counted", rows=3)


@prime.job(writes=["raw.silent"], **COMPARED, **KEYS)
def silent(run):
    return 3


@prime.job(**COMPARED, **KEYS)
def nothing(run):
    pass


@prime.job(**COMPARED, **KEYS)
def path(run):
    return [SOURCE]


OUTPUTS = json.dumps({"tables": {"raw.copied": {"version": "etag"}}})
SCRIPT = {"SCRIPT": f"echo '{OUTPUTS}' > $JOB_DIR/out/outputs.json"}
prime.spec("script", task={"name": "shell", "config": SCRIPT}, writes=["raw.copied"], **COMPARED)

QUERY = "create table if not exists t (a); delete from t; insert into t values (1)"
SQL = {"URL": "sqlite:///@ROOT@/a.db", "QUERY": QUERY, "TABLE": "t", "COMPARE": "select * from t"}
prime.spec("query", task={"name": "sql", "config": SQL | KEYS["task"]["config"]}, **COMPARED)
"""
NOT_COMPARED = {
    "counted": "raw.counted reported only a row count",
    "silent": "no data was reported for raw.silent",
    "nothing": "the job has no `writes` table or return value",
    "path": "its return value contains a Path",
}
COMPARED = ("orders", "stepped", "script", "query")
BACKFILL = ("backfill", "--day", "2025-03-01", "--yes", "--wait")


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path, JOBS)
    project.start()
    try:
        project.apply()
        yield project
    finally:
        project.agent.leave()


def test_a_run_with_the_same_data_is_unchanged_and_the_log_says_why_another_is_not(project, tmp_path):
    def unchanged_jobs():
        shown = {job: project("run", "show", project.latest(job), "-o", "json") for job in (*COMPARED, *NOT_COMPARED)}
        return tuple(job for job, text in shown.items() if json.loads(text)["run"]["unchanged"])

    source = tmp_path / "source.json"
    source.write_text("[[1, 350]]")
    project(*BACKFILL)
    project(*BACKFILL, "--again")
    assert unchanged_jobs() == COMPARED
    assert "\ndata: unchanged\n" in project("run", "show", project.latest("orders"))
    for job, why in NOT_COMPARED.items():
        assert f"not compared: {why}" in project("run", "logs", project.latest(job))
    assert "not compared" not in project("run", "logs", project.latest("stepped"))

    stored = [file for folder in ("values", "blobs", "logs") for file in (project.agent.data_dir / folder).rglob("*")]
    assert stored
    assert not [file for file in stored if file.is_file() and b'#prime-data {"hash"' in file.read_bytes()]
    outputs = project.client.request(f"runs/{project.latest('query')}/outputs")["outputs"]
    assert not re.search("[0-9a-f]{32}", json.dumps(outputs))

    jobs_file = project.root / "jobs/jobs.py"
    jobs_file.write_text(jobs_file.read_text().replace('writes=["raw.orders"],', 'writes=["raw.orders"], revision=2,'))
    project("job", "apply")
    assert "1 of 2 runs done, 1 not run" in project("repair", "--stale", "--yes", "--wait")

    source.write_text("[[1, 350], [1, 350]]")
    project(*BACKFILL, "--again", "orders", "stepped")
    assert unchanged_jobs() == ("script", "query")
    project("problems", "--strict", code=1)

"""Commands for partitioned jobs, with and without an agent."""

from __future__ import annotations

import json

import pytest

from agent.cli.assistant.tools import Tools
from agent.client.client import Client as AgentClient
from prime import Client, RequestFailed
from tests.cli.terminal import prime
from tests.plugins.attempts import write

pytestmark = pytest.mark.system

FUNCTIONS = """
import prime

PAST = dict(start="2024-01-01", schedule=dict(end_date="2024-02-01"))

@prime.job(**PAST, cron="0 2 * * *", window="1d", partitions="customers")
def load(run, partition):
    if (partition, run.day.day) == ("7", 6):
        raise prime.Skip
    return f"{partition} {run.day.day}"

@prime.job(**PAST, cron="0 4 * * 1", window="1w", needs=[load])
def weekly(load: prime.Ticks):
    return load

@prime.job
def plain(partition: str = "a param"):
    return partition
"""
SCRIPT = {"name": "shell", "config": {"SCRIPT": "echo {{ .partition }} $PRIME_PARTITION"}}
PAST = {"interval": "0 2 * * *", "start_date": "2024-01-01", "end_date": "2024-02-01"}


class Project:
    def __init__(self, root):
        self.root = root
        self.name = root.name
        self.host = ()
        settings = f"project: {{name: {self.name}}}\nnamespaces: [{{name: data, job: {{path: jobs}}}}]\n"
        write(root, {"optimus.yaml": settings})

    def job(self, name, **keys):
        spec = {"version": 3, "name": name, "owner": "me", "task": SCRIPT | {"window": {"size": "1d"}}} | keys
        write(self.root, {f"jobs/{name}/job.yaml": json.dumps(spec)})

    def __call__(self, line, code=0):
        done = prime(*self.host, *line.split(), folder=self.root)
        assert done.code == code, done.out + done.err
        return done

    def names(self, line):
        return self(f"{line} -o name").out.split()


@pytest.fixture
def local(tmp_path):
    return Project(tmp_path)


@pytest.fixture
def project(local, agent):
    local.host = ("--host", agent.url)
    return local


def test_functions_run_for_any_key_without_an_agent(local):
    write(local.root, {"jobs/jobs.py": FUNCTIONS, "inputs.json": '{"load.b": {"n": 2}, "load.a.com": {"n": 1}}'})
    assert '"acme.com 5"' in local("job exec load --partition acme.com --day 2024-01-05").out
    assert '{"a.com": [{"n": 1}], "b": [{"n": 2}]}' in local("job exec weekly --inputs inputs.json").out
    assert '"a param"' in local("job exec plain").out
    for wrong in ("load", "load.a__b", "load --partition=", "load --partition a --partition b", "plain --partition a"):
        local(f"job compile {wrong} --day 2024-01-05", code=2)


def test_each_key_reads_its_own_variable(local):
    lookup = '{{ index .proj (printf "url_%s" .partition) }}'
    function = "def fetch(partition): return os.environ['URL']"
    source = f"import os, prime\n@prime.job(partitions='c', env={{'URL': {lookup!r}}})\n{function}\n"
    project = "project: {name: p, variables: {url_acme: a.example, url_globex: g.example}}\n"
    write(local.root, {"jobs/jobs.py": source, "optimus.yaml": project + "namespaces: [{name: n, job: {path: jobs}}]"})
    assert '"g.example"' in local("job exec fetch --partition globex").out


def test_validation_compares_families_without_an_agent(local):
    local.job("load", partitions=["eu"], schedule=PAST)
    local.job("load.old", partitions=["eu"])
    local.job("report", partitions=["eu", "us"], schedule={"after": "load"})
    local.job("baseline", partitions=["us"], dependencies=[{"job": "load.eu"}])
    found = local("job validate -o json", code=1).json()
    assert sorted(error["key"] for error in found["errors"]) == ["name", "schedule.after"]
    assert [warning for warning in found["warnings"] if "baseline" in warning["file"]] == []


def test_a_test_compares_every_member_without_an_agent(local):
    local.job("load", partitions="customers")
    acme = {"/shell": {"config": {"SCRIPT": {"has": "acme"}}}}
    globex = {"load.globex/shell": {"config": {"SCRIPT": {"has": "globex"}}}}
    tests = [
        {"name": "passed", "with": {"partitions": ["acme", "globex"]}, "expect": acme | globex},
        {"name": "failed for the second key", "with": {"partitions": ["acme", "globex"]}, "expect": acme},
        {"name": "failed for an unknown key", "with": {"partitions": ["acme"]}, "expect": globex},
        {"name": "error without keys", "expect": acme},
    ]
    file = {"version": 1, "at": "2024-01-02", "scope": "none", "tests": tests}
    write(local.root, {"jobs/load/job.test.yaml": json.dumps(file)})
    results = local("test -o json", code=1).json()["tests"]
    assert [result["state"] for result in results] == ["passed", "failed", "failed", "error"]


def test_keys_are_added_selected_and_removed(project, agent):
    project.job("load", partitions="customers", schedule=PAST)
    project.job("report", partitions="customers", schedule={"after": "load"})
    project("job apply")
    for line in ("job run load", "job run load --day 2024-01-05"):
        assert "prime partition add customers" in project(line, code=4).err
    project("partition add customers acme no__good globex", code=4)
    assert project.names("partition list") == ["customers"]
    assert project.names("partition list customers") == ["acme", "globex"]
    assert project.names("job list --partition acme") == ["load.acme", "report.acme"]
    assert project.names("job list load") == ["load.acme", "load.globex"]
    assert "--partition" in project("job run load", code=4).err
    assert "acme acme" in project("job run load --partition acme --follow").out
    assert [len(project.names(f"run list {job}")) for job in ("load", "report", "load --partition globex")] == [1, 0, 0]
    project("run clear load", code=4)
    project("job exec load --from-run load.acme")
    project("job disable load --partition globex --reason unpaid")
    jobs = project("job list -o json").json()["jobs"]
    assert [job["name"] for job in jobs if job["schedule"] == "disabled"] == ["load.globex"]
    project("problems dismiss --partition nobody --day 2024-01-05 --reason typo", code=4)

    project("partition remove customers globex", code=2)
    project("partition remove customers globex --to 2024-01-09")
    project("partition remove customers acme --forget")
    keys = json.loads(Tools(AgentClient([agent.url]), project.name).partition_list())["keys"]
    assert [(key["key"], key["to"], key["active"]) for key in keys] == [("globex", "2024-01-09", False)]
    assert project("partition add customers globex --reactivate -o json").json()["added"] == ["globex"]


def test_keys_come_from_files_and_file_names_get_a_warning(project, agent, capsys):
    export = "id;From;To\r\nacme;2024/01/05;\r\nglobex;;2024-01-09\r\n".encode("utf-8-sig")
    project.job("load", partitions="customers", schedule=PAST)
    project("job apply")
    (project.root / "all.csv").write_bytes(export)
    write(project.root, {"leavers": "acme\n"})
    assert "--column" in project("partition add customers --file all.csv", code=2).err
    project("partition add customers --file all.csv --column id --from 2024-01-02")
    project("partition remove customers --file all.csv --column id")
    keys = project("partition list customers -o json").json()["keys"]
    assert [(key["from"], key["to"]) for key in keys] == [("2024-01-05", None), ("2024-01-02", "2024-01-09")]
    for wrong in ("add customers", "add customers a --file leavers", "remove customers --file leavers"):
        project(f"partition {wrong}", code=2)
    piped = prime(
        *project.host,
        *["partition", "remove", "customers", "--file", "-", "--forget"],
        folder=project.root,
        stdin="acme\n",
    )
    assert (piped.code, project.names("partition list customers")) == (0, ["globex"])

    for name in ("all.csv", "leavers"):
        assert project(f"partition add customers {name}").err.count(f"--file {name}") == 1
    frame = type("DataFrame", (list,), {"columns": ["id"]})(["id"])
    assert Client(project.name, agent.url).add_partitions("customers", frame) == ["id"]
    assert "DataFrame" in capsys.readouterr().err


def test_prune_ends_unlisted_keys_and_deletes_whole_families(project):
    project.job("load", partitions=["eu", "us"], schedule=PAST)
    project.job("gone", partitions=["eu"])
    project.job("empty", partitions="customers")
    project("job apply")
    project("job plan --prune")
    project.job("load", partitions=["eu"], schedule=PAST)
    project("job apply")
    project("job plan --prune", code=5)
    for name in ("gone", "empty"):
        (project.root / "jobs" / name / "job.yaml").unlink()
    assert project("job apply --prune --yes -o json").json()["deleted"] == ["empty", "gone"]
    project("job plan --prune")
    project("job delete load.eu", code=4)
    project("job delete load")
    assert project.names("job list") == []


def test_a_family_adopts_a_loop_although_the_apply_prunes(project):
    project.job(
        "eu.load", schedule=PAST, task={"name": "shell", "config": {"SCRIPT": "true"}, "window": {"size": "1d"}}
    )
    project("job apply")
    project("backfill --day 2024-01-05 --yes --wait")
    project("partition add regions eu")
    project("job rename eu.load load.eu")
    (project.root / "jobs/eu.load/job.yaml").unlink()
    project.job("load", partitions="regions", schedule=PAST)
    assert project("job apply --prune --yes -o json").json()["deleted"] == []
    assert "success" in project("job ticks load --partition eu").out


def test_a_weekly_fan_in_gets_none_for_omitted_days(project, agent):
    write(project.root, {"jobs/jobs.py": FUNCTIONS})
    project("job apply")
    client = Client(project.name, agent.url)
    with pytest.raises(TypeError):
        client.add_partitions("customers", "acme")
    with pytest.raises(RequestFailed):
        client.add_partitions("customers", {7: "2024-01-05", "bad": "soon"}, partial=True)
    assert client.add_partitions("customers", {7: "2024-01-05", "acme": None, "later": "2024-01-20"}) == [
        "acme",
        "later",
    ]
    assert client.remove_partitions("customers", {"acme": "2024-01-02"}) == ["acme"]
    project("backfill --from 2024-01-01 --to 2024-01-07 --yes --wait")
    (weekly,) = project.names("run list weekly")
    assert client.value(weekly) == {"7": ["7 5", None, "7 7"], "acme": ["acme 1", "acme 2"]}
    assert client.value(client.run("load", partition=7, at="2024-01-10T02:00:00Z")) == "7 9"


def test_plan_reports_and_apply_rejects_sql_that_reads_all_keys(project):
    project.job("load", partitions="customers", schedule=PAST, writes=["raw.orders"])
    task = {"name": "sql", "config": {"URL": "sqlite:///:memory:"}}
    project.job("report", partitions="customers", task=task)
    write(project.root, {"jobs/report/assets/query.sql": "SELECT * FROM rates;\nSELECT * FROM raw.orders;"})
    for printed in (project("job plan", code=5).err, project("job apply", code=4).err):
        assert (printed.count("query.sql:1:"), printed.count("query.sql:2:")) == (0, 1)


def test_a_family_name_selects_the_problems_of_all_its_keys(project):
    task = {"name": "shell", "config": {"SCRIPT": "echo {{ .partition_secret.TOKEN }}"}, "window": {"size": "1d"}}
    daily = {"task": task, "behavior": {"needs_ticks": "all"}, "partitions": "customers"}
    project.job("load", schedule=PAST, **daily)
    project.job("report", schedule={"after": "load"}, **daily)
    project.job("empty", partitions="regions", schedule=PAST)
    project("job apply")
    project("partition add customers acme globex")
    project("partition remove customers globex --to 2024-01-05")
    assert project("backfill report --upstream --day 2024-01-06 --dry-run -o json").json()["plan"]["notes"] == []
    project("backfill load --day 2024-01-05 --yes --wait", code=1)
    check = f"problems -p {project.name} --job load --check"
    assert "TOKEN__" in project(check, code=1).out
    project("problems dismiss empty --day 2024-01-05 --reason unused", code=4)
    project("problems dismiss load --partition acme --day 2024-01-05 --reason unpaid")
    project(f"{check} --partition acme")
    project(check, code=1)
    project("problems dismiss load --day 2024-01-05 --reason unpaid")
    project(check)


@pytest.mark.parametrize(
    ("keywords", "argument", "code"),
    [
        ("", "token: prime.PartitionSecret", 1),
        ("partitions=[1, 2], steps=[partition]", "partition", 1),
        ("partitions=[1, 2], args={'partition': 3}", "partition", 1),
        ("steps=[partition]", "partition", 0),
        ("args={'partition': 3}", "partition", 0),
    ],
)
def test_only_a_partitioned_function_reserves_its_arguments(local, keywords, argument, code):
    source = f"import prime\ndef partition(): ...\n@prime.job({keywords})\ndef load({argument}): ...\n"
    write(local.root, {"jobs/jobs.py": source})
    local("job validate", code)

"""What `job apply` rejects, `job plan` reports first. So does `job validate`, unless that takes a cluster."""

import json
import re
import shutil

import pytest

pytestmark = pytest.mark.e2e

DAILY = {"start_date": "2099-01-01", "interval": "0 2 * * *"}
BATCHED = {"behavior": {"batch_size": 30}}
CONSUMER = {"dependencies": [{"job": "load"}], "inputs": ["load"]}
WINDOW = "load $DSTART $DEND"
REJECTED = 4
CHANGES = 5


def after(*names):
    return {"dependencies": [{"job": name} for name in names]}


def write_jobs(folder, jobs):
    """Replace the folder's jobs. Those that were applied before stay applied."""
    shutil.rmtree(folder / "jobs")
    for name, keys in jobs.items():
        keys = dict(keys)
        task = {"name": keys.pop("plugin", "shell"), "config": {"SCRIPT": keys.pop("script", WINDOW)}}
        job = {
            "version": 3,
            "name": name,
            "owner": "tests",
            "schedule": DAILY,
            "task": task | {"window": {"size": "1d"}},
        }
        (folder / "jobs" / name).mkdir(parents=True)
        (folder / "jobs" / name / "job.yaml").write_text(json.dumps(job | keys, indent=1))


def family(query, table):
    config = {"URL": "sqlite:////a.db", "QUERY": query, "TABLE": table}
    return {"partitions": ["eu"], "task": {"name": "sql", "config": config}}


OWN_ROWS = "customer = {{ sqlQuote .partition }}"
ORDERS = family(f"DELETE FROM orders WHERE {OWN_ROWS}", "orders")
TOTALS = family(f"INSERT INTO totals SELECT c.customer FROM customers c, orders o WHERE c.{OWN_ROWS}", "totals")

# The applied jobs, the jobs in the folder, words of the rejection, and the exit code of `validate` if it sees that too.
CASES = {
    "one end of the window": ({}, {"load": BATCHED | {"script": "load $DSTART"}}, "only the start", 1),
    "a cycle": ({}, {"load": after("total"), "total": after("load")}, "cycle", 1),
    "a reserved name": ({}, {"load": {"partitions": ["eu"]}, "load.us": {}}, "reserve", 1),
    "a consumed batch": ({}, {"load": BATCHED, "total": CONSUMER}, "consumes the return value", 1),
    "an unknown plugin": ({}, {"load": {"plugin": "nothing"}}, "no plugin", 1),
    "a change to other keys": ({}, {"totals": family("DELETE FROM totals", "totals")}, "other keys' rows", 1),
    "the rows of other keys": ({}, {"orders": ORDERS, "totals": TOTALS}, "other keys' rows in orders", 1),
    "the rows of an applied family": ({"orders": ORDERS}, {"totals": TOTALS}, "other keys' rows in orders", None),
    "an applied consumer": ({"load": {}, "total": CONSUMER}, {"load": BATCHED}, "consumes the return value", None),
    "an applied batch": ({"load": BATCHED}, {"total": CONSUMER}, "consumes the return value", None),
    "a cycle with an applied job": ({"load": after("total")}, {"total": after("load")}, "cycle", None),
    "the name of an applied job": ({"load.us": {}}, {"load": {"partitions": ["eu"]}}, "reserves all names", None),
    "a respelled key": ({"load": {"partitions": ["eu"]}}, {"load": {"partitions": ["EU"]}}, "only in case", None),
    "a key that the upstream lacks": (
        {"load": {"partitions": ["eu"]}},
        {"total": after("load") | {"partitions": ["us"]}},
        "load",
        None,
    ),
    "an overlapping window of a follower": (
        {"load": {"schedule": DAILY | {"interval": "0 * * * *"}}},
        {"total": BATCHED | {"schedule": {"after": "load"}}},
        "overlap",
        None,
    ),
}
# An agent may have its own copy of a plugin, so a plan leaves these jobs to it.
WITH_PLUGINS = ("an unknown plugin", "a change to other keys", "the rows of other keys")


def reports(done, words):
    return any(words in line and ("warning" in line or "error" in line) for line in done.err.splitlines())


@pytest.mark.parametrize("case", CASES)
def test_validate_and_plan_report_what_apply_rejects(ask, folder, case):
    before, jobs, words, offline_code = CASES[case]
    if before:
        write_jobs(folder, before)
        assert ask("job", "apply").code == 0
    write_jobs(folder, jobs)

    validated = ask("job", "validate")
    planned, applied = (ask("job", command, "--leave", "*") for command in ("plan", "apply"))

    assert (applied.code, words in applied.err) == (REJECTED, True), applied.err
    assert reports(planned, words), planned.err
    assert planned.code == (REJECTED if offline_code and case not in WITH_PLUGINS else CHANGES)
    assert validated.code == (offline_code or 0)
    assert offline_code is None or reports(validated, words), validated.err


def test_a_plan_warns_that_a_job_needs_to_be_moved(ask, folder):
    write_jobs(folder, {"load": {}})
    assert ask("job", "apply").code == 0
    project = folder / "optimus.yaml"
    name = ask("job", "plan", "-o", "json").json()["project"]
    project.write_text(
        json.dumps({"project": {"name": name}, "namespaces": [{"name": "other", "job": {"path": "jobs"}}]})
    )

    assert reports(ask("job", "plan"), "--move")
    assert ask("job", "apply").code == REJECTED


def test_all_three_print_the_same_errors_about_code(ask, folder):
    script = BATCHED | {"script": "sh export.sh", "files": ["export.sh"]}
    write_jobs(folder, {"export": script})
    (folder / "export.sh").write_text("load $START_DATE\n")
    (folder / "jobs" / "shop_jobs.py").write_text(
        "import prime\n"
        "DAILY = {'cron': '0 2 * * *', 'start': '2099-01-01', 'window': '1d'}\n"
        "@prime.job(**DAILY, partitions=[7])\ndef keyless(run): pass\n"
        "@prime.job(**DAILY, batch_size=9)\ndef windowless(): pass\n"
    )

    done = [ask("job", command) for command in ("validate", "plan", "apply")]

    assert [one.code for one in done] == [1, REJECTED, REJECTED]
    validated, planned, applied = (sorted(re.findall(r"error: (.*prime: ignore \w+)", one.err)) for one in done)
    assert validated == applied
    assert planned == [error for error in applied if "function" not in error]  # it stops before it asks the agent
    assert len(applied) == 3

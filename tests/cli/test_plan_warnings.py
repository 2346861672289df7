"""`job plan` prints the warnings that `job apply` will print, however the project is split into requests."""

import json

import pytest

from agent.cli.project import apply

pytestmark = pytest.mark.e2e

DAILY = {"start_date": "2099-01-01", "interval": "0 2 * * *"}
LOOKBACK = {"needs_ticks": "all", "lookback": "3d"}


def write_job(folder, name, *, script="true", window="1d", upstream=None, **keys):
    task = {"name": "shell", "config": {"SCRIPT": script}, "window": {"size": window, "truncate_to": "d"}}
    job = {"version": 3, "name": name, "owner": "tests", "schedule": DAILY, "task": task, **keys}
    if upstream:
        job["dependencies"] = [{"job": upstream}]
    path = folder / "jobs" / name / "job.yaml"
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(job, indent=1))


def printed_warnings(done):
    return sorted(line for line in done.err.splitlines() if "warning: " in line)


def deploy(ask):
    """Plan and apply the project, check that they print the same warnings, and return each one's job and key."""
    planned = ask("job", "plan", "-o", "json")
    applied = ask("job", "apply")
    assert applied.code == 0, applied.err
    assert planned.code == (5 if planned.json()["changed"] else 0)
    assert printed_warnings(planned) == printed_warnings(applied)
    return sorted((warning["file"].split("/")[1], warning["key"]) for warning in planned.json()["warnings"])


@pytest.mark.parametrize("jobs_per_request", [1, 100])
def test_plan_and_apply_print_the_same_warnings(ask, folder, monkeypatch, jobs_per_request):
    monkeypatch.setattr(apply, "JOBS_MAX", jobs_per_request)
    assert ask("plugin", "apply").code == 0
    write_job(folder, "load", writes=["postgres://db/shop/orders"])
    write_job(folder, "report", reads=["postgres://db/shop/orders"])
    write_job(folder, "orphan", upstream="nowhere")
    write_job(folder, "daily", upstream="reloading")  # sent before its upstream job
    write_job(folder, "reloading", behavior=LOOKBACK)
    lasting = [("daily", "behavior"), ("greet", "task.config.TOKEN"), ("orphan", "dependencies[0].job")]
    assert deploy(ask) == lasting
    assert set(deploy(ask)) >= set(lasting[1:]), "unchanged jobs keep their warnings"

    write_job(folder, "load", writes=["postgres://db/shop/orders"], behavior=LOOKBACK)
    assert ("report", "behavior") in deploy(ask)

    write_job(folder, "load", writes=["postgres://db/shop/sales"])
    assert any(job == "load" and key.startswith("writes.") for job, key in deploy(ask))


def test_a_warning_that_a_later_request_resolves_is_not_printed(applied, folder, monkeypatch):
    monkeypatch.setattr(apply, "JOBS_MAX", 1)
    write_job(folder, "load")
    write_job(folder, "report", upstream="load")
    assert deploy(applied) == []

    write_job(folder, "load", behavior=LOOKBACK)
    write_job(folder, "report", upstream="load", behavior={"on_stale": "run"})
    assert deploy(applied) == []


def test_a_plan_notes_a_memory_request_that_no_agent_will_honour(applied, folder):
    write_job(folder, "large", metadata={"resource": {"request": {"memory": "1Gi"}}})
    (note,) = applied("job", "plan", "-o", "json").json()["notes"]
    assert note in applied("job", "plan", "-o", "markdown").out
    assert note in applied("job", "apply").err


def test_the_markdown_plan_of_a_new_project_contains_the_warnings_and_stores_nothing(ask, folder):
    write_job(folder, "load", behavior=LOOKBACK)
    write_job(folder, "report", upstream="load")
    plan = ask("job", "plan", "-o", "markdown").out
    (line,) = (line for line in plan.splitlines() if line.startswith("! jobs/report"))
    assert "new or changed plugins: bye, say" in plan
    assert line.startswith("! jobs/report/job.yaml:")
    assert "on_stale" in line
    assert ask("job", "list").code == 4

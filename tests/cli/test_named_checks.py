"""How the commands report named checks: warnings are counted and listed, and errors stop an apply."""

import json

import pytest

pytestmark = [pytest.mark.e2e, pytest.mark.system]

HOME_IN_ENV = {"env": {"OUT": "~/exports"}, "task": {"name": "shell", "config": {"SCRIPT": "true"}}}
IDLE_CHECK = {"files": ["sql"], "task": {"name": "sql", "config": {"FILE": "sql/query.sql"}}}


def write_job(folder, **keys):
    path = folder / "jobs" / "export" / "job.yaml"
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps({"version": 3, "name": "export", "owner": "tests", **keys}))
    return "jobs/export"


def test_a_named_warning_is_counted_and_listed_like_any_other(ask, folder):
    path = write_job(folder, task={"name": "shell", "config": {"SCRIPT": "git log"}})
    text = ask("job", "validate", path)
    assert (text.code, text.out) == (0, "1 job, 0 errors, 1 warning\n")
    assert "[allow: missing_repository]" in text.err
    for command in ("validate", "plan"):
        done = ask("job", command, path, "-o", "json")
        assert [warning["check"] for warning in done.json()["warnings"]] == ["missing_repository"]
    for _changed_then_unchanged in range(2):
        applied = ask("job", "apply", path)
        assert (applied.code, "[allow: missing_repository]" in applied.err) == (0, True)


@pytest.mark.parametrize(("keys", "check"), [(HOME_IN_ENV, "not_expanded"), (IDLE_CHECK, "ignored_setting")])
def test_a_serious_check_rejects_a_job_until_it_is_allowed(ask, folder, keys, check):
    (folder / "sql" / "checks").mkdir(parents=True)
    for name in ("query.sql", "checks/rows.sql"):
        (folder / "sql" / name).write_text("select 1")
    path = write_job(folder, **keys)
    for command in ("validate", "plan", "apply"):
        done = ask("job", command, path)
        assert done.code not in (0, 5)
        assert any("error: " in line and f"[allow: {check}]" in line for line in done.err.splitlines()), done.err

    write_job(folder, allow=[check], **keys)
    applied = ask("job", "apply", path)
    assert (applied.code, "warning" in applied.err) == (0, False), applied.err


def test_plan_and_apply_report_a_script_that_is_not_sent(ask, folder):
    (folder / "export.py").write_text("print(1)\n")
    path = write_job(folder, task={"name": "shell", "config": {"SCRIPT": "python3 export.py"}}, files=[])
    for command in ("plan", "apply"):
        assert "[allow: unsent_file]" in ask("job", command, path).err

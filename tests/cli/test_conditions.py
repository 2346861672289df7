"""Conditional and skipped steps of Python jobs, on a real agent (docs/steps.md)."""

from __future__ import annotations

from pathlib import Path

import pytest

import prime as package
from tests.cli.functions import attempts_of, client, folder, ok
from tests.cli.project import Prime
from tests.cli.terminal import prime
from tests.plugins.attempts import write

__all__ = ["client", "folder"]
pytestmark = [pytest.mark.system, pytest.mark.e2e]

HEAD = """\
import prime

PAST = {"cron": "0 2 * * *", "start": "2025-03-01", "schedule": {"end_date": "2025-03-05"}, "window": "1d"}
"""
EXPORT = f"""{HEAD}
def changed(answer: str = "no"):
    return {{"yes": True, "no": False}}.get(answer)

@prime.step(when=changed, retries=2)
def tables():
    return ["a", "b"]

@prime.step(for_each=tables)
def dump(item):
    return item * 2

@prime.step(when="{{{{ not .params.dry_run }}}}")
def upload():
    return "sent"

NOTIFY = {{"name": "shell", "instance": "notify", "when": changed, "config": {{"SCRIPT": "true"}}}}

@prime.job(steps=[changed, tables, dump, upload], hooks=[NOTIFY], **PAST)
def export(tables, dump, upload, dry_run: bool = False):
    return [tables, dump, upload]
"""
SIDE_STEPS = f"""{HEAD}
def refunds():
    raise prime.Skip

def alert(refunds): ...

@prime.job(steps=[refunds, alert], **PAST)
def implied(): ...

@prime.job(steps=[refunds, alert])
def reader(refunds): ...

@prime.job(steps=[refunds, alert])
@prime.step(after=[alert])
def gated(): ...

@prime.job(steps=[refunds, alert])
@prime.step(trigger_rule="none_failed")
def lenient(): ...
"""
DAYS = ("--from", "2025-03-02", "--to", "2025-03-03", "--yes", "--wait")


def warnings_in(text: str) -> list[str]:
    return [line for line in text.splitlines() if "warning" in line]


def test_later_functions_run_without_a_skipped_step(ask: Prime, folder: Path, client: package.Client) -> None:
    write(folder, {"jobs/jobs.py": EXPORT})
    assert warnings_in(ok(ask, "job", "apply").err) == []
    changed = client.run("export", params={"answer": "yes"})
    dry = client.run("export", params={"dry_run": True})
    undecided = client.run("export", params={"answer": "maybe"})
    assert client.value(changed) == [["a", "b"], ["aa", "bb"], "sent"]
    assert client.value(dry) == [None, [], None]
    instances = client.request(f"runs/{dry}")["run"]["instances"]
    skipped = {one["name"] for one in instances if one["reason"] == "condition"}
    assert skipped == {"tables", "each-tables", "upload", "notify"}
    assert ok(ask, "run", "logs", dry).err == ""

    with pytest.raises(package.RunFailed):
        client.value(undecided)
    assert client.request(f"runs/{undecided}")["run"]["reason"] == "invalid_condition"
    assert attempts_of(client, undecided)["tables"] == 1
    assert "tables in 2 runs" in ok(ask, "backfill", "export", *DAYS).err


def test_a_pipeline_test_applies_conditions_to_mocked_steps(folder: Path) -> None:
    tests = """
version: 1
at: 2025-03-02T02:00:00Z
tests:
  - name: nothing has changed
    job: export
    with: {params: {dry_run: true}}
    given: {/changed: {outputs: {return_value: false}}, /tables: {outputs: {return_value: [a]}}, /export: real}
    expect:
      /upload: {state: skipped, reason: condition}
      /export: {outputs: {return_value: [null, [], null]}}
  - name: the first mocked attempt is the first attempt
    job: export
    given: {/changed: {outputs: {return_value: true}}, /tables: [{exit_code: 1}, {outputs: {return_value: [a]}}]}
    expect:
      /tables: {state: success, attempts: 2}
      /notify: {state: success}
"""
    write(folder, {"jobs/jobs.py": EXPORT, "jobs/export.test.yaml": tests})
    tested = prime("test", folder=folder)
    assert tested.code == 0, tested.out + tested.err


def test_a_condition_must_be_on_a_step_and_be_a_template_or_a_step(folder: Path) -> None:
    code = f"""{HEAD}
def unlisted(): ...

@prime.job(when="true")
def of_job(): ...

@prime.job(steps=[unlisted])
@prime.step(when=unlisted)
def of_function(): ...

for name, when in (("lambda", lambda: True), ("outsider", print)):
    prime.job(unlisted, name=name, hooks=[{{"name": "shell", "when": when}}])

@prime.step(when=1)
def numbered(): ...

@prime.job(steps=[numbered])
def number(): ...
"""
    write(folder, {"jobs/jobs.py": code})
    validated = prime("job", "validate", folder=folder)
    rejected = [line for line in (validated.out + validated.err).splitlines() if "when: " in line]
    assert (validated.code != 0, len(rejected)) == (True, 5), validated


def test_a_side_step_that_skips_the_function_is_reported(ask: Prime, folder: Path, client: package.Client) -> None:
    write(folder, {"jobs/jobs.py": SIDE_STEPS})
    applied = ok(ask, "job", "apply")
    (warning,) = warnings_in(applied.out + applied.err)
    assert all(word in warning for word in ("implied", "refunds"))

    results = {}
    for name in ("implied", "reader", "gated", "lenient"):
        followed = ok(ask, "job", "run", name, "--follow")
        (run,) = client.request(f"runs?project={client.project}&job={name}")["runs"]
        results[name] = run["state"], len(warnings_in(followed.err))
    assert results == {
        "implied": ("skipped", 1),
        "reader": ("skipped", 0),
        "gated": ("skipped", 0),
        "lenient": ("success", 0),
    }

    (warning,) = warnings_in(ok(ask, "backfill", "implied", *DAYS).err)
    assert all(word in warning for word in ("implied", "alert", "`when`"))
    (backfill,) = client.request(f"replays?project={client.project}")["replays"]
    assert "alert" in ok(ask, "backfill", "show", backfill["id"]).err


def test_explain_and_the_job_page_say_that_a_result_contained_a_secret(
    ask: Prime, folder: Path, client: package.Client
) -> None:
    code = f"""{HEAD}
def export(DATABASE: prime.Secret):
    return f"{{DATABASE}}.csv"

@prime.job(steps=[export])
def load(export): ...
"""
    write(folder, {"jobs/jobs.py": code})
    ok(ask, "project", "apply")
    ok(ask, "secret", "set", "DATABASE", stdin="warehouse-eu")
    ok(ask, "job", "apply")
    run_id = client.run("load")
    with pytest.raises(package.RunFailed):
        client.value(run_id)
    explained = ok(ask, "run", "explain", run_id, "-o", "json").json()["explanations"][0]
    (column,) = client.request(f"projects/{client.project}/jobs/load/grid")["runs"]
    (warning,) = column["warnings"]
    for text in (explained["why"], warning):
        assert ("secret DATABASE" in text, "warehouse-eu" in text) == (True, False)

"""Applying, rolling back, deleting and disabling jobs, as a user types it."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest

from agent.cli.project import apply
from agent.client.client import Client
from agent.client.errors import Refused
from tests.cli.project import PLUGIN, Prime
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess

pytestmark = pytest.mark.e2e

REFUSED = 4
LATER = {"cron": "0 2 * * *", "start": "2099-01-01"}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


def write(
    folder: Path,
    variables: dict[str, str] | None = None,
    project: str = "",
    *,
    config: dict[str, str] | None = None,
    namespace: str = "n",
    **jobs: dict[str, Any],
) -> None:
    """Write a project. Each job prints its folder, so that no other test's project has the same code."""
    for old in folder.glob("jobs/*/job.yaml"):
        old.unlink()
    settings = {
        "project": {"name": project or folder.parent.name, "variables": variables or {}, "config": config or {}}
    }
    (folder / "optimus.yaml").write_text(
        json.dumps({**settings, "namespaces": [{"name": namespace, "job": {"path": "jobs"}}]})
    )
    for name, keys in jobs.items():
        (folder / "jobs" / name).mkdir(parents=True, exist_ok=True)
        work = {} if "task" in keys else {"run": f"echo {folder.parent.name}"}
        (folder / "jobs" / name / "job.yaml").write_text(
            json.dumps({"version": 3, "name": name, "owner": "me", **work, **keys})
        )


def ok(ask: Prime, *words: str) -> Any:
    done = ask(*words, "-o", "json")
    assert done.code == 0, done.err
    return done.json()


def deploy(ask: Prime, *options: str) -> int | None:
    deployment = ok(ask, "job", "apply", *options)["deployment"]
    return deployment and deployment["number"]


def states(ask: Prime) -> dict[str, str]:
    return {job["name"]: job["schedule"] for job in ok(ask, "job", "list")["jobs"]}


def output(ask: Prime, job: str) -> str:
    done = ask("job", "run", job, "--follow")
    assert done.code == 0, done.err
    return done.out


@pytest.mark.parametrize("jobs_per_request", [1, 100])
def test_a_rejected_apply_stores_nothing(ask, folder, monkeypatch, jobs_per_request):
    monkeypatch.setattr(apply, "JOBS_MAX", jobs_per_request)
    write(folder, {"table": "old"}, load={}, gone={})
    assert deploy(ask) == 1
    (folder / "plugins").mkdir()
    (folder / "plugins/say.yaml").write_text(PLUGIN)
    write(folder, {"table": "new"}, added={}, load={"task": {"name": "only_an_agent_knows_it_is_missing"}})
    assert ask("job", "apply", "--prune", "--yes").code == REFUSED
    assert (ok(ask, "project", "show")["variables"], set(states(ask))) == ({"table": "old"}, {"load", "gone"})
    assert "say" not in {plugin["name"] for plugin in ok(ask, "plugin", "list")["plugins"]}

    write(folder, {"table": "new"}, added={"task": {"name": "say"}}, load={})
    assert deploy(ask, "--prune", "--yes") == 2
    assert (set(states(ask)), deploy(ask), deploy(ask, "--force")) == ({"added", "load"}, None, None)


def test_a_path_cannot_change_the_variable_of_an_edited_job_that_it_skips(ask, folder):
    write(folder, {"table": "old"}, load={"run": "echo {{ .proj.table }}"}, other={})
    deploy(ask)
    write(folder, {"table": "new"}, load={"run": "echo new {{ .proj.table }}"}, other={})
    assert "skips their edited files" in ask("job", "plan", "jobs/other").err
    assert ask("job", "apply", "jobs/other").code == REFUSED
    write(folder, {"table": "new"}, load={"run": "echo {{ .proj.table }}"}, other={})
    assert deploy(ask, "jobs/other") == 2


@pytest.mark.parametrize("start", [LATER, {"trigger": {"success": ["manual"]}}])
def test_an_apply_does_not_leave_a_removed_job_running(ask, folder, start):
    write(folder, invoices=start, manual={}, unscheduled={})
    deploy(ask)
    write(folder, billing=start, manual={})
    assert "the apply will be refused" in ask("job", "plan").out
    for path in (".", "jobs/billing"):
        refused = ask("job", "apply", path)
        assert (refused.code, "prime job rename invoices billing" in refused.err) == (REFUSED, True)
    assert ask("job", "apply", "jobs/manual").code == 0, "it adds no job"
    assert ok(ask, "job", "apply", "--prune", "--yes", "--leave", "inv*")["deleted"] == ["unscheduled"]
    assert ask("job", "apply").code == REFUSED
    assert ask("job", "disable", "invoices", "--reason", "retired").code == 0
    assert ask("job", "apply").code == 0


def test_a_renamed_project_does_not_run_its_jobs_twice(ask, folder):
    old = folder.parent.name
    load = {**LATER, "run": f"echo {old} {{{{ .proj.customer }}}}"}
    write(folder, {"customer": "a"}, load=load)
    deploy(ask)
    write(folder, {"customer": "b"}, f"{old}-other", load=load)
    assert deploy(ask) == 1, "another variable is other code"
    write(folder, {"customer": "a"}, f"{old}-renamed", load=load)
    assert ask("job", "apply").code == REFUSED
    assert deploy(ask, "--leave", f"{old}/*") == 1


def test_enable_all_resumes_only_what_disable_all_stopped(ask, folder):
    write(folder, export=LATER, retired=LATER, new={**LATER, "behavior": {"starts_disabled": True}})
    deploy(ask)
    ask("job", "disable", "retired", "--reason", "it bills twice")
    assert ask("job", "disable", "--all", "--reason", "maintenance").out == "disabled 1 schedule: export\n"
    resumed = ask("job", "enable", "--all")
    assert (resumed.out, "(it bills twice): retired" in resumed.err) == ("enabled 1 schedule: export\n", True)
    assert ask("job", "enable", "--all").out == "enabled 1 schedule: new\n"
    assert ask("job", "enable", "--all").out == "enabled 0 schedules\n"
    assert ask("job", "enable", "--all", "--reason", "it bills twice").out == "enabled 1 schedule: retired\n"


def test_enable_all_leaves_a_disabled_partition_key_off(ask, folder):
    write(folder, load={**LATER, "partitions": ["eu", "us"], "run": f"echo {folder.parent.name} {{{{ .partition }}}}"})
    deploy(ask)
    ask("job", "disable", "load", "--partition", "eu", "--reason", "closed")
    ask("job", "disable", "--all", "--reason", "maintenance")
    ask("job", "enable", "--all")
    assert states(ask) == {"load.eu": "disabled", "load.us": "enabled"}


def test_deleting_and_disabling_name_the_runs_that_they_cancel_or_leave(ask, folder):
    write(
        folder,
        load={
            **LATER,
            "metadata": {"scheduler": {"queue": "nowhere"}},
            "partitions": ["eu"],
            "run": f"echo {folder.parent.name} {{{{ .partition }}}}",
        },
    )
    deploy(ask)
    first, second = (ok(ask, "job", "run", "load.eu")["run"]["id"] for _ in range(2))
    assert f"these runs continue: {min(first, second)}" in ask("job", "disable", "load", "--reason", "why").err
    assert "cancelled these runs" in ask("job", "disable", "load", "--reason", "why", "--cancel-queued").err
    third = ok(ask, "job", "run", "load.eu")["run"]["id"]
    assert f"cancelled these runs: {third}" in ask("job", "delete", "load").err
    deploy(ask)
    assert [run["state"] for run in ok(ask, "run", "list", "load")["runs"]] == ["cancelled"] * 3


def test_jobs_and_runs_show_their_deployment_and_its_commit(ask, folder):
    def git(*words: str) -> str:
        identity = ("-c", "user.name=Ann", "-c", "user.email=ann@example.com")
        return subprocess.run(("git", *identity, *words), cwd=folder, check=True, text=True, capture_output=True).stdout

    write(folder, load={}, other={})
    git("init"), git("add", "."), git("commit", "-m", "first")
    commit = git("rev-parse", "HEAD").strip()
    deploy(ask)
    first = ok(ask, "job", "run", "load", "--wait")["run"]["id"]
    write(folder, load={"run": "echo edited"}, other={})
    deploy(ask)
    second = ok(ask, "job", "run", "load", "--wait")["run"]["id"]
    listed = ok(ask, "job", "deployments")["deployments"]
    assert [(one["commit"], one["dirty"], one["jobs"]) for one in listed] == [(commit, True, 1), (commit, False, 2)]
    assert [ok(ask, "job", "show", job)["deployment"]["number"] for job in ("load", "other")] == [2, 1]
    assert [ok(ask, "run", "show", run)["deployment"]["number"] for run in (first, second)] == [1, 2]
    assert f"commit {commit[:7]} (dirty)" in ask("run", "show", second).out
    assert {"what": "deployment", "before": 1, "after": 2} in ok(ask, "run", "diff", second)["changes"]


def test_a_rollback_undoes_one_deployment_and_is_harmless_to_repeat(ask, folder):
    cursor = {**LATER, "state": {"last": 0}, "allow": ["unsaved_state"]}
    write(folder, {"table": "old"}, load={"run": "echo first {{ .proj.table }}"}, cursor=cursor, plain=LATER)
    deploy(ask)
    second = {"run": "echo second {{ .proj.table }}"}
    write(folder, {"table": "new"}, load=second, added=LATER)
    deploy(ask, "--prune", "--yes")
    write(folder, {"table": "new", "other": "stays"}, load=second, added=LATER, later={})
    deploy(ask)
    unconfirmed = ask("job", "rollback", "2")
    assert (unconfirmed.code, "would delete added" in unconfirmed.err) == (2, True)

    assert ask("job", "rollback", "2", "--yes").out == "deployment 4 undid deployment 2\n"
    assert states(ask) == {"load": "none", "cursor": "disabled", "plain": "enabled", "later": "none"}
    assert ok(ask, "project", "show")["variables"] == {"table": "old", "other": "stays"}
    assert "first old" in output(ask, "load")
    assert ask("job", "rollback", "2", "--yes").out == "deployment 2 is already undone\n"
    assert ask("job", "rollback", "4", "--yes").out == "deployment 5 undid deployment 4\n"
    assert "second new" in output(ask, "load")
    assert [ask("job", "rollback", "--yes").out for _ in range(2)] == [
        "deployment 6 undid deployment 3\n",
        "deployment 3 is already undone\n",
    ]


def test_a_rollback_restores_files_plugins_and_the_code_version(ask, folder):
    def version(word: str) -> None:
        write(folder, load={**LATER, "window": "1d", "task": {"name": "say"}, "files": ["lib"]})
        for path, text in {"lib/words.txt": word, "plugins/say.yaml": plugin.replace("WORD", word)}.items():
            (folder / path).parent.mkdir(exist_ok=True)
            (folder / path).write_text(text)
        deploy(ask)

    plugin = 'name: say\nplugintype: task\nexecutor: process\ncommand: echo WORD $(cat "$JOB_DIR/in/lib/words.txt")\n'
    version("first")
    version("second")
    assert ok(ask, "job", "code", "load")["present"] == 2
    assert ok(ask, "job", "rollback", "--yes")["settings"] == ["plugins.say"]
    assert ("first first" in output(ask, "load"), ok(ask, "job", "code", "load")["present"]) == (True, 1)


def test_a_rollback_is_refused_over_a_later_change_or_across_a_revision(ask, folder):
    def refusal(number: int) -> str:
        done = ask("job", "rollback", str(number), "--yes")
        assert done.code == REFUSED
        return done.err

    for word in ("one", "two", "three"):
        write(folder, {"table": "old"}, load={**LATER, "run": f"echo {word}"})
        deploy(ask)
    assert "has changed again" in refusal(2)
    assert [ask("job", "rollback", number, "--yes").code for number in "32"] == [0, 0]
    revised = {**LATER, "window": "1d", "revision": 2}
    write(folder, {"table": "old"}, load=revised)
    assert "revision" in refusal(deploy(ask))
    write(folder, {"table": "new"}, load=revised)
    of_variable = deploy(ask)
    write(folder, {"table": "new"}, load=revised, reader={"run": "echo {{ .proj.table }}"})
    deploy(ask)
    assert "or jobs: reader" in refusal(of_variable)
    assert "no deployment 99" in refusal(99)


@pytest.mark.parametrize(
    "user", [{"task": {"name": "say"}}, {"pool": "warehouse"}, {"after": "added"}, {"trigger": {"success": ["added"]}}]
)
def test_a_rollback_takes_nothing_away_from_a_later_job(ask, folder, user):
    def version(word: str, config: dict[str, str], **jobs: dict[str, Any]) -> int | None:
        write(folder, config=config, first={}, **jobs)
        (folder / "plugins").mkdir(exist_ok=True)
        (folder / "plugins/say.yaml").write_text(f"name: say\nplugintype: task\nexecutor: process\ncommand: {word}\n")
        return deploy(ask)

    version("date", {})
    version("pwd", {"pool.warehouse": "1"}, added=LATER)
    version("pwd", {"pool.warehouse": "1"}, added=LATER, later=user)
    refused = ask("job", "rollback", "2", "--yes")
    assert (refused.code, "or jobs: later" in refused.err) == (REFUSED, True)
    assert [ask("job", "rollback", number, "--yes").code for number in "32"] == [0, 0]


def test_a_rollback_does_not_delete_a_cursor(ask, folder):
    write(folder, cursor={"state": {"last": 0}, "allow": ["unsaved_state"]})
    deploy(ask)
    ok(ask, "job", "state", "cursor", "--set", '{"last": 7}', "--reason", "loaded")
    refused = ask("job", "rollback", "--yes")
    assert (refused.code, "prime job delete cursor" in refused.err) == (REFUSED, True)
    assert '"last": 7' in ask("job", "state", "cursor").out
    for command in re.findall(r"`prime ([^`]+)`", refused.err):
        assert ask(*command.split(), *["--yes"] * ("rollback" in command)).code == 0
    assert ("prime job rollback 1" in refused.err, states(ask)) == (True, {})


@pytest.mark.parametrize(
    ("versions", "value"), [([{"cursor": 7}], 7), ([{"last": 0, "cursor": 0}, {"cursor": 0}], 0)], ids=["go on", "anew"]
)
def test_a_renamed_key_does_not_restart_a_cursor(ask, folder, versions, value):
    write(folder, load={"state": {"last": 0}})
    deploy(ask)
    ok(ask, "job", "state", "load", "--set", '{"last": 7}', "--reason", "loaded")
    write(folder, load={"state": {"cursor": 0}})
    assert "would reject" in ask("job", "plan").err
    refused = ask("job", "apply")
    assert (refused.code, "state_renamed" in refused.err) == (REFUSED, True)
    for state in versions:
        write(folder, load={"state": state})
        deploy(ask)
    assert ok(ask, "job", "state", "load")["value"] == {"cursor": value}
    ok(ask, "job", "state", "load", "--set", '{"cursor": 9}', "--reason", "loaded")
    ok(ask, "job", "rollback", "--yes")


def test_the_keys_that_a_job_lists_are_shown_under_its_name(ask, folder):
    write(folder, load={"partitions": ["eu", "us"], **LATER})
    deploy(ask)
    assert [one["key"] for one in ok(ask, "partition", "list", "load")["keys"]] == ["eu", "us"]


def test_a_rollback_is_repeated_if_its_outcome_is_unknown(ask, folder, monkeypatch):
    write(folder, load={})
    deploy(ask)
    post = Client.post
    failures = [Refused(504, "outcome_unknown", "another leader was elected")]

    def during_an_election(client: Client, path: Any, body: Any, **options: Any) -> Any:
        if failures and not body.get("dry_run"):
            raise failures.pop()
        return post(client, path, body, **options)

    monkeypatch.setattr(Client, "post", during_an_election)
    assert (ask("job", "rollback", "--yes").code, failures, states(ask)) == (0, [], {})


def test_a_second_repository_cannot_break_the_jobs_of_the_first(ask, folder):
    def second(table: str | None, config: dict[str, str]) -> None:
        write(folder, {"table": table} if table else {}, config=config, namespace="second", refunds={})

    pool = {"pool.warehouse": "1"}
    reader = {"run": "echo {{ .proj.table }}", "pool": "warehouse"}
    write(folder, {"table": "orders", "unused": "x"}, config=pool, load=reader)
    deploy(ask)
    for table, config, used in (("refunds", pool, "table"), ("orders", {}, "warehouse"), (None, pool, "table")):
        second(table, config)
        assert f"outside its files: load (load uses {used})" in ask("job", "plan").err
        assert [ask(kind, "apply").code for kind in ("job", "project")] == [REFUSED, REFUSED]
    second("orders", pool)
    assert deploy(ask) == 2
    second(None, pool)
    assert ask("job", "apply").code == REFUSED
    second("shared", pool)
    assert (deploy(ask), "shared" in output(ask, "load")) == (3, True)


def test_a_job_and_its_variable_can_go_together(ask, folder):
    write(folder, {"table": "orders"}, load={"run": "echo {{ .proj.table }}"}, other={})
    deploy(ask)
    write(folder, other={})
    assert ask("job", "apply", "--leave", "load").code == REFUSED
    assert "outside its files" not in ask("job", "plan", "--prune").err
    assert deploy(ask, "--prune", "--yes") == 2


def test_schedules_false_keeps_staging_quiet_until_it_is_removed(ask, folder):
    def with_keys(*keys: str) -> dict[str, dict[str, Any]]:
        family = {**LATER, "partitions": keys, "run": f"echo {folder.parent.name} {{{{ .partition }}}}"}
        return {"load": family, "past": {**LATER, "behavior": {"catch_up": True}}, "retired": LATER}

    staging = ("--environment", "staging")
    (folder / "environments.yaml").write_text("staging: {schedules: false}\n")
    write(folder, **with_keys("eu"))
    deploy(ask, *staging)
    ask("job", "disable", "retired", "--reason", "retired")
    assert ask("job", "enable", "--all").out == "enabled 0 schedules\n"
    assert ask("job", "enable", "past").out == "enabled 1 schedule: past\n"
    write(folder, **with_keys("eu", "us"))
    deploy(ask, *staging)
    assert set(states(ask).values()) == {"disabled"}
    assert "us" in output(ask, "load.us")

    (folder / "environments.yaml").write_text("staging: {}\n")
    assert "every tick that they have missed: past" in ask("job", "plan", *staging).out
    number = deploy(ask, *staging)
    assert [name for name, state in states(ask).items() if state == "disabled"] == ["retired"]
    assert ask("job", "rollback", str(number), "--yes").code == REFUSED


def test_a_job_is_named_with_its_project_and_keeps_its_runs_after_a_rename(ask, folder, agent: AgentProcess, tmp_path):
    def outside(*words: str) -> Any:
        return prime("--host", agent.url, *words, folder=tmp_path)

    project = folder.parent.name
    write(folder, old={})
    deploy(ask)
    runs = [ok(outside, "job", "run", f"{project}/old", "--wait")["run"]["id"] for _ in range(2)]
    assert outside("job", "rename", f"{project}/old", "new").code == 0
    write(folder, new={"run": "echo edited"})
    deploy(ask)
    runs.append(ok(outside, "job", "run", f"{project}/new", "--wait")["run"]["id"])
    listed = ok(outside, "run", "list", f"{project}/new", "--since", "yesterday 18:00")["runs"]
    assert [run["id"] for run in listed] == runs[::-1]
    page = agent.client().get(["runs"], project=project, job="new", limit=2)
    rest = agent.client().get(["runs"], project=project, job="new", limit=2, cursor=page["next_cursor"])
    assert [run["id"] for run in (*page["runs"], *rest["runs"])] == runs[::-1]
    diff = outside("job", "code", f"{project}/new", "--diff", "1")
    assert (diff.code, "has no code versions" in diff.err) == (REFUSED, True)


def test_missing_secrets_are_one_list_whose_command_keeps_the_context(ask, folder, agent: AgentProcess, tmp_path):
    home = {"XDG_CONFIG_HOME": str(tmp_path / "config")}
    write(folder, load={"secrets": ["FIRST", "SECOND"]}, other={"secrets": ["THIRD"]})
    assert prime("context", "add", "staging", agent.url, env=home).code == 0
    printed = prime("job", "apply", "--context", "staging", folder=folder, env=home).err
    (line,) = (line for line in printed.splitlines() if "secret" in line)
    assert ("FIRST, SECOND, THIRD" in line, "prime secret set NAME --context staging" in line) == (True, True)

"""`--environment` gives commands the variables and the cluster of an environment, and the cluster remembers it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from agent.cli.main import cli
from agent.cli.terminal.suggestions import REPEATED, completed
from agent.client.errors import Refused
from tests.cli.project import Prime, shell_job
from tests.cli.terminal import UNUSED_URL, prime
from tests.e2e.agents import AgentProcess
from tests.reference.cli import walk

ENVIRONMENTS = """
staging: {variables: {greeting: hi}}
production: {variables: {WHO: everyone}}
"""
COMPILE = ("job", "compile", "greet", "--at", "2026-01-05", "-o", "json")


@pytest.fixture(autouse=True)
def _environments(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "environments.yaml").write_text(ENVIRONMENTS)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(folder.parent / "config"))


@pytest.fixture
def guarded(tmp_path: Path) -> Iterator[AgentProcess]:
    """An agent with an admin's token."""
    one = AgentProcess(tmp_path / "data", "--executors", "process")
    one.start()
    one.token = one.client().post(["tokens"], {"name": "admin", "role": "admin"})["token"]
    yield one
    one.leave()


def test_variables_override_those_of_the_project_and_the_namespace_name_by_name(folder: Path) -> None:
    def values(*words: str, **env: str) -> tuple[str, str]:
        compiled = prime(*COMPILE, *words, folder=folder, env=env).json()
        return compiled["assets"]["words.txt"].split()[0], compiled["envs"]["WHO"]

    assert values() == values("--environment", "", PRIME_ENVIRONMENT="staging") == ("hello", "sales")
    assert values(PRIME_ENVIRONMENT="staging") == ("hi", "sales")
    assert values("--environment", "production", PRIME_ENVIRONMENT="staging") == ("hello", "everyone")


def test_a_variable_that_only_an_environment_has_is_valid_only_there(folder: Path) -> None:
    (folder / "environments.yaml").write_text("staging: {variables: {bucket: b}}")
    shell_job(folder, "load", "echo {{ .proj.bucket }}")
    assert prime("job", "validate", folder=folder).code == 1
    assert prime("job", "validate", "--environment", "staging", folder=folder).code == 0


@pytest.mark.parametrize(
    "command",
    ["job validate", "job apply", "job plan", "job run greet", "job exec greet", "dev", "problems", "run list"],
)
def test_an_unknown_environment_is_refused(command: str, folder: Path) -> None:
    done = prime(*command.split(), "--environment", "stagin", folder=folder, env={"PRIME_HOST": UNUSED_URL})
    assert (done.code, "'staging'" in done.err) == (2, True)


def test_tests_ignore_the_variable(tmp_path: Path) -> None:
    assert prime("init", "new", folder=tmp_path).code == 0
    assert prime("test", "--level", "render", folder=tmp_path / "new", env={"PRIME_ENVIRONMENT": "other"}).code == 0


def test_a_reference_to_a_shell_variable_is_rejected_unless_optimus_accepts_it(folder: Path) -> None:
    settings = folder / "optimus.yaml"
    settings.write_text(settings.read_text().replace("hello", '"${A}"').replace("who: sales", 'who: "${B:-b}"'))
    (folder / "environments.yaml").write_text(
        'e: {host: "${H}", variables: {v: "${C}", who: $5}, secrets: {s: "${D}"}}'
    )
    shell_job(folder, "load", "echo ${HOME}")
    found = prime("job", "validate", "-o", "json", folder=folder).json()
    in_project = {"project.variables.greeting", "namespaces[0].variables.who"}
    assert {warning["key"] for warning in found["warnings"]} == in_project
    assert {error["key"] for error in found["errors"]} == {"e.host", "e.variables.v", "e.secrets.s"}


@pytest.mark.e2e
def test_an_apply_rejects_it_too(ask: Prime, folder: Path) -> None:
    (folder / "environments.yaml").write_text('e: {variables: {v: "${C}"}}\nother: {variables: {v: "${C}"}}')
    done = ask("project", "apply", "--environment", "e")
    assert (done.code != 0, "e.variables.v" in done.err) == (True, True)


@pytest.mark.e2e
def test_the_host_is_the_cluster_and_no_other_may_be_named(agent: AgentProcess, folder: Path) -> None:
    (folder / "environments.yaml").write_text(f"staging: {{host: '{agent.url}'}}")

    def apply(*words: str, **env: str) -> int:
        return prime("project", "apply", "--environment", "staging", *words, folder=folder, env=env).code

    assert apply() == apply("--host", agent.url) == 0
    assert prime("context", "add", "other", UNUSED_URL).code == 0
    assert apply("--host", UNUSED_URL) == apply(PRIME_HOST=UNUSED_URL) == 2
    assert apply("--context", "other") == apply(PRIME_CONTEXT="other") == 2
    assert prime("context", "use", "other").code == 0
    assert (apply(), apply("--context", "default")) == (2, 0)


@pytest.mark.e2e
def test_the_cluster_refuses_another_environment_until_it_is_switched(applied: Prime) -> None:
    def state() -> tuple[str, str]:
        project = applied("project", "show", "-o", "json").json()
        return project["environment"], project["variables"]["greeting"]

    assert applied("job", "run", "greet", "--environment", "staging").code == 4
    assert applied("job", "apply", "--environment", "staging").code == 0
    for command in ("job apply", "job plan", "project apply", "plugin apply"):
        assert applied(*command.split()).code == applied(*command.split(), "--environment", "production").code == 4
    assert applied("job", "run", "greet", "--environment", "production").code == 4
    assert state() == ("staging", "hi")
    assert applied("job", "plan", "--environment", "staging").code == 0
    assert "hi on" in applied("job", "run", "greet", "--environment", "staging", "--follow").out
    plan = applied("job", "plan", "--environment", "production", "--switch-environment", "-o", "json")
    assert plan.json()["settings"][0] == {"what": "environment", "before": "staging", "after": "production"}
    assert applied("job", "apply", "--environment", "production", "--switch-environment").code == 0
    assert state() == ("production", "hello")
    assert "to everyone" in applied("job", "run", "greet", "--follow").out
    assert applied("project", "apply", "--switch-environment").code == 0
    assert state() == ("", "hello")


@pytest.mark.e2e
def test_a_team_neither_sets_nor_switches_the_environment(guarded: AgentProcess, folder: Path) -> None:
    project, admin = folder.parent.name, guarded.client()
    team = admin.post(["tokens"], {"name": "team", "grants": [f"user@{project}/sales"]})["token"]

    def apply(token: str, *words: str) -> int:
        return prime("--host", guarded.url, "project", "apply", *words, folder=folder, env={"PRIME_TOKEN": token}).code

    def refusal(path: list[str], body: dict[str, Any]) -> str:
        with pytest.raises(Refused) as caught:
            admin.put(["projects", project, *path], body)
        return caught.value.code

    assert apply(guarded.token) == 0
    assert apply(team, "--environment", "staging") == 4
    assert refusal(["namespaces", "sales"], {"environment": "staging"}) == "other_environment"
    assert apply(guarded.token, "--environment", "staging") == 0
    assert apply(team) == apply(team, "--environment", "production", "--switch-environment") == 4
    for path in ([], ["namespaces", "sales"]):  # as a command of an older release sends it
        assert refusal(path, {"variables": {"who": "laptop"}}) == "other_environment"
    (folder / "environments.yaml").write_text("staging: {variables: {who: us}}")
    assert apply(team, "--environment", "staging") == 0
    assert admin.get(["projects", project])["namespaces"]["sales"]["variables"] == {"who": "us"}


@pytest.mark.e2e
def test_a_plan_in_markdown_keeps_the_text_of_a_job_in_its_block(applied: Prime, folder: Path) -> None:
    (folder / "jobs/greet/assets/words.txt").write_text("````\n@everyone\n")
    done = applied("job", "plan", "-o", "markdown")
    heading, _, summary, _, fence, *changes, end = done.out.splitlines()
    assert (done.code, heading[:4], fence, end) == (5, "### ", "`````diff", "`````")
    assert summary.startswith("1 job: 0 new, 1 changed")
    assert "      +@everyone" in changes


def test_every_command_that_takes_a_context_takes_an_environment_once() -> None:
    for command, context in walk(cli, click.Context(cli, info_name="prime")):
        flags = [flag for option in command.params for flag in option.opts]
        assert "--context" not in flags or flags.count("--environment") == 1, context.command_path


@pytest.mark.e2e
def test_a_suggested_command_reaches_the_cluster_of_the_environment(agent: AgentProcess, folder: Path) -> None:
    (folder / "environments.yaml").write_text(f"prod: {{host: '{agent.url}'}}\ndev: {{host: '{UNUSED_URL}'}}")
    assert prime("--environment", "prod", "plugin", "apply", folder=folder, env={"PRIME_ENVIRONMENT": "dev"}).code == 0
    applied = prime("job", "apply", folder=folder, env={"PRIME_ENVIRONMENT": "prod"})
    (hint,) = re.findall(r"prime (secret set .*?) \(", applied.err)
    assert hint.endswith(" --environment prod")
    assert prime(*hint.split(), folder=folder, stdin="value").code == 0
    started = prime("job", "run", "greet", "--environment", "prod", folder=folder)
    hints = re.findall("`prime (.*?)`", started.err)
    assert [prime(*hint.split(), folder=folder).code for hint in hints] == [0, 0]
    ignored = {"PRIME_ENVIRONMENT": "dev", "PRIME_HOST": agent.url}
    assert "TOKEN" in prime("secret", "list", folder=folder, env=ignored).out
    shell_job(folder, "load", "echo {{ .secret.OTHER }}")
    outside = prime("job", "apply", folder, "--environment", "prod", folder=folder.parent).err
    assert f"OTHER --host {agent.url} " in outside, "no environment is known outside the folder"


@pytest.mark.e2e
def test_an_environment_without_a_host_does_not_act_on_the_cluster_of_another(applied: Prime) -> None:
    noted = applied("secret", "list", "--environment", "staging")
    assert (noted.code, "no environment" in noted.err) == (0, True)
    assert applied("job", "apply", "--environment", "staging").code == 0
    assert applied("secret", "list", "--environment", "staging").err == ""
    assert applied("secret", "delete", "TOKEN", "--environment", "production").code == 4
    assert "TOKEN" in applied("secret", "list").out


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("set it with: prime secret set A --namespace n", "set it with: prime secret set A --namespace n{}"),
        ("see `prime run show 1`, or `prime problems`", "see `prime run show 1{}`, or `prime problems{}`"),
        (
            "so: prime run mark RUN success, or prime run cancel RUN",
            "so: prime run mark RUN success{0}, or prime run cancel RUN{0}",
        ),
        ("run it: prime replay create a 1 2; else wait", "run it: prime replay create a 1 2{}; else wait"),
        ("prime repair --problem 1", "prime repair --problem 1{}"),
        ("`prime job apply --environment other`", "`prime job apply --environment other`"),
        ("`prime dev`, `prime context add`, `prime job enable --help`", None),
        ("error: prime cannot check that; `prime job`", None),
    ],
)
def test_only_commands_that_ask_a_cluster_get_the_options(text: str, expected: str | None) -> None:
    with click.Context(cli) as context:
        context.meta[REPEATED] = {"--environment": "a b"}
        assert completed(text) == (expected or text).format(*[" --environment 'a b'"] * 2)


def test_a_variable_that_nothing_declares_or_uses_is_an_error(folder: Path) -> None:
    names = "greetin: a, GREETING: b, who: c, bucket: d, in_asset: e, in_code: f, echo: g"
    (folder / "environments.yaml").write_text(f"staging: {{variables: {{{names}}}}}")
    shell_job(folder, "load", "echo {{ .proj.bucket }}", "files: [./main.py]")
    (folder / "jobs/load/main.py").write_text("Variable.get('in_code')")
    (folder / "jobs/greet/assets/more.txt").write_text("{{ .GLOBAL__IN_ASSET }}")
    errors = prime("job", "validate", "--environment", "staging", "-o", "json", folder=folder).json()["errors"]
    found = {one["key"]: one["message"] for one in errors if one["file"] == "environments.yaml"}
    assert found.keys() == {"staging.variables.greetin", "staging.variables.echo"}
    assert "'greeting'" in found["staging.variables.greetin"]


@pytest.mark.e2e
def test_a_plan_and_an_apply_reject_the_unused_variables_of_their_environment(applied: Prime, folder: Path) -> None:
    (folder / "environments.yaml").write_text("staging: {variables: {greetin: a}}\nother: {variables: {odd: b}}")
    for command in (["plan"], ["apply"], ["apply", "jobs/greet"]):
        done = applied("job", *command, "--environment", "staging")
        assert (done.code, "staging.variables.greetin" in done.err, "odd" in done.err) == (1, True, False)

"""The plan and the options of `prime install`. tests/e2e/documents/test_installer.py carries the plan out."""

from __future__ import annotations

import configparser
from dataclasses import replace
from pathlib import Path

import click
import pytest

from agent.cli.commands.install import advice, install
from agent.cli.install import conversion, plan
from agent.cli.install.host import why_unsafe
from agent.cli.install.plan import AdminToken, Command, File, Host, Options
from agent.config.sources import gather
from tests.cli.terminal import prime

SHIPPED = (Path(__file__).parents[2] / "deploy" / "prime.service").read_text()
HOST = Host(plan.USUAL_PROGRAM, {"host": "web1-3fa2"}, "alice")
JOINING = Options("deploy", "10.0.0.2:9101", ("10.0.0.1:9101",))


def steps(options: Options, host: Host = HOST) -> list[plan.Step]:
    return list(plan.steps(options, host, unit=SHIPPED, cluster_key="the-key", bootstrap_token="the-token"))


def service(unit: str) -> dict[str, str]:
    parser = configparser.ConfigParser(interpolation=None)
    parser.optionxform = str
    parser.read_string(unit)
    assert parser.sections() == ["Unit", "Service", "Install"]
    return dict(parser["Service"])


@pytest.mark.parametrize(
    ("options", "bind", "nice"), [(Options(), "127.0.0.1:9101", 10), (JOINING, "10.0.0.2:9101", 0)]
)
def test_an_agent_accepts_the_settings_and_keeps_its_api_on_loopback(options, bind, nice, tmp_path) -> None:
    labels = plan.new_labels(options, "web1", "3fa2")
    (tmp_path / "prime.toml").write_text(plan.settings_text(options, replace(HOST, labels=labels)))
    settings = gather({}, {}, tmp_path / "prime.toml")
    config = settings.config
    assert settings.errors == []
    assert (config.http, config.bind, config.join, config.task_nice) == ("127.0.0.1:9100", bind, options.join, nice)
    assert (config.memory_guard, config.bootstrap_token) == (True, "/etc/prime/bootstrap.token")
    assert (config.run_as, config.new_cluster, config.executors) == (options.task_user, False, ("process",))
    assert dict(config.labels) == {"host": "web1-3fa2"} | ({"user": "deploy"} if options.user else {})


@pytest.mark.parametrize(
    ("hostname", "label"),
    [("Web1.example.com", "web1-3fa2"), ("a_b,c=d", "a-b-c-d-3fa2"), ("", "host-3fa2"), ("x" * 64, "x" * 40 + "-3fa2")],
)
def test_any_hostname_gives_a_valid_label(hostname, label) -> None:
    assert plan.new_labels(Options(), hostname, "3fa2") == {"host": label}


def test_the_unit_is_the_shipped_one_unless_it_is_for_a_user() -> None:
    assert plan.unit_text(SHIPPED, Options(), plan.USUAL_PROGRAM) == SHIPPED
    own = service(plan.unit_text(SHIPPED, Options("deploy"), Path("/usr/bin/prime")))
    assert (own.get("User"), own["ExecStart"]) == (None, "/usr/bin/prime agent start")
    assert (own["KillMode"], own["Delegate"]) == ("process", "memory")
    assert [key for key in own if key.startswith(("Protect", "Capability", "NoNew", "Lock", "SystemCall"))] == []
    assert [key for key in own if key.startswith("Restrict")] == []


def test_no_step_shows_a_secret() -> None:
    shown = "".join(f"{step} {step!r}" for step in steps(Options()))
    assert "the-key" not in shown
    assert "the-token" not in shown
    assert {step.mode for step in steps(Options()) if isinstance(step, File) and "the-" in step.text} == {0o600}


def test_only_the_first_host_creates_an_admin_token() -> None:
    *_earlier, token = steps(Options())
    assert {command.user for command in token.commands()} == {"alice"}
    assert not any(isinstance(step, AdminToken) for step in steps(JOINING))


def test_a_running_service_is_only_waited_for() -> None:
    running = Host(HOST.program, HOST.labels, "alice", has_unit=True, has_service=True)
    commands = [step.words[1:] for step in steps(JOINING, running) if isinstance(step, Command)]
    assert commands == [("agent", "ready", "--wait")]


def commands_of(planned: list[plan.Step]) -> list[str]:
    return [" ".join(step.words) for step in planned if isinstance(step, Command)]


def test_only_the_first_installation_of_the_first_host_starts_a_cluster() -> None:
    cases = ((Options(), HOST), (Options(), replace(HOST, has_cluster=True)), (JOINING, HOST))
    assert ["cluster init" in str(commands_of(steps(*case))) for case in cases] == [True, False, False]


def test_the_service_user_gets_an_existing_group_and_a_home_outside_the_data_directory() -> None:
    assert "--user-group --home-dir /var/lib/prime-tasks" in commands_of(steps(Options()))[0]
    assert "--gid prime" in commands_of(steps(Options(), replace(HOST, has_group=True)))[0]
    assert commands_of(steps(Options(), replace(HOST, home=plan.DATA)))[0].startswith("usermod --home")


def test_the_unit_waits_for_the_mounts_and_users_that_cron_waits_for() -> None:
    (after,) = (line for line in SHIPPED.splitlines() if line.startswith("After="))
    assert {"remote-fs.target", "nss-user-lookup.target", "autofs.service"} <= set(after.split())


def test_a_conversion_keeps_the_operators_edits_and_can_be_repeated(tmp_path) -> None:
    unit = (
        "[Unit]\n[Service]\nUser=prime\nExecStart=/opt/p agent start\nMemoryMax=8G\nCapabilityBoundingSet=\n[Install]\n"
    )
    converted = conversion.unit_text(unit, SHIPPED, plan.USUAL_PROGRAM)
    changed = {key: service(SHIPPED)[key] for key in ("Environment", "ExecStart", "CapabilityBoundingSet")}
    assert service(converted) == changed | {"MemoryMax": "8G"}
    assert conversion.unit_text(converted, SHIPPED, plan.USUAL_PROGRAM) == converted

    file = tmp_path / "prime.toml"
    file.write_text('data-dir = "/data"\nrun-as = ""\nexecutors = ["kubernetes", "process"]\n')
    for _again in range(2):
        old = conversion.OldService("prime", plan.DATA, unit, file.read_text(), gather({}, {}, file).config)
        file.write_text(conversion.settings_text(old))
        settings = gather({}, {}, file)
        config = settings.config
        assert (settings.errors, config.run_as, config.executors) == ([], "prime", ("kubernetes", "process"))
        assert (config.data_dir, config.bootstrap_token) == (Path("/data"), str(plan.BOOTSTRAP_TOKEN))


def test_comments_and_line_endings_are_no_difference() -> None:
    assert plan.difference(File(plan.SETTINGS, "root", "# new\na = 1\nb = 2\n"), "a = 1\r\n\r\n# old\r\nb = 2") == []


def test_a_difference_hides_values_that_the_installer_did_not_write() -> None:
    existing = 'a = 0\ndatabase = "postgresql://me:hunter2@db"\nproxy = """\nhttp://me:hunter2@proxy?a=b"""\n'
    lines = plan.difference(File(plan.SETTINGS, "root", "a = 1\n"), existing)
    assert sorted(lines) == ["+ a = 1", "- ...", "- a = 0", "- database = ...", "- proxy = ..."]


def test_a_program_is_unsafe_in_a_home_folder_or_if_others_can_replace_it(tmp_path) -> None:
    assert why_unsafe(Path("/bin/sh")) == ""
    assert "/home/alice/bin/prime " in why_unsafe(Path("/home/alice/bin/prime"))
    tmp_path.chmod(0o777)
    (tmp_path / "prime").symlink_to("/bin/sh")
    assert why_unsafe(tmp_path / "prime")


@pytest.mark.parametrize(
    ("words", "bind", "join"),
    [
        ("--address 10.0.0.2 --join 10.0.0.1,web3:9201", "10.0.0.2:9101", ("10.0.0.1:9101", "web3:9201")),
        ("--address [fd00::2] --join fd00::1,[fd00::3]:9201", "[fd00::2]:9101", ("[fd00::1]:9101", "[fd00::3]:9201")),
    ],
)
def test_addresses_get_the_port_for_agents(words, bind, join) -> None:
    context: click.Context = install.make_context("install", words.split())
    assert (context.params["bind"], context.params["join"]) == (bind, join)


@pytest.mark.parametrize(
    ("words", "option"),
    [
        ("--address 0.0.0.0", "--address"),
        ("--address 127.0.0.1", "--address"),
        ("--address 10.0.0.1:9101", "--address"),
        ("--address web1", "--address"),
        ("--join 10.0.0.1", "--address"),
        ("--address 10.0.0.1 --join 10.0.0.1", "--join"),
        ("--address 10.0.0.2 --join http://10.0.0.1", "--join"),
        ("--address 10.0.0.2 --join=", "--join"),
        ("--user=", "--user"),
        ("--restore a.snapshot", "--secret-key"),
        ("--secret-key secret.key", "--restore"),
        ("--restore a.snapshot --secret-key secret.key --address 10.0.0.2 --join 10.0.0.1", "--join"),
        ("--user a,b=c", "--user"),
    ],
)
def test_a_wrong_option_is_named(words, option) -> None:
    answer = prime("install", "--dry-run", *words.split())
    assert (answer.code, answer.out, option in answer.err) == (2, "", True)


def test_the_advice_has_the_tunnel_and_the_command_for_the_next_host(monkeypatch) -> None:
    monkeypatch.setenv("SUDO_USER", "bob")
    text = advice(Options("deploy", "10.0.0.1:9101"), HOST)
    assert "ssh -N -L 9100:127.0.0.1:9100 bob@10.0.0.1\n" in text
    assert "prime install --user deploy --address ADDRESS --join 10.0.0.1\n" in text

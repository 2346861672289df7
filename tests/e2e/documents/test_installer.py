"""`prime install` from a wheel, on machines with their own systemd. `make installer` runs all of these tests."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Final

import pytest

from tests.e2e.documents import interrupted_install
from tests.e2e.documents.machine import Machine, Start, let_in, network
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(900)]

INSTALL: Final = document("docs/install.md")
PLACES: Final = "/etc/prime /var/lib/prime /var/cache/prime /etc/systemd/system/prime.service"
STATUS: Final = "curl --silent --output /dev/null --write-out %{http_code} 127.0.0.1:9100/api/v1/jobs"
Open = Callable[..., Shell]


def run(shell: Shell, command: str, code: int = 0) -> str:
    """Return the output of a command that must exit with `code`."""
    actual, printed = shell.run(command)
    assert actual == code, f"{command}\n{printed}"
    return printed


def refused(shell: Shell, command: str, code: int) -> str:
    """Return the error of a command that must leave nothing behind."""
    printed = run(shell, command, code)
    assert shell.run(f"ls -d {PLACES} 2> /dev/null || id -u prime 2> /dev/null")[1] == ""
    return printed


def fingerprint(machine: Machine) -> str:
    """Return a text that changes if an installed file or a context does, or if the agent restarts."""
    files = "/etc/prime /etc/systemd/system/prime.service /home/*/.config/prime"
    return machine.run("sh", "-c", f"find {files} -printf '%p %i %C@\\n'; systemctl show --property MainPID prime")


def secrets(machine: Machine) -> set[str]:
    """Return the cluster key and all tokens."""
    text = machine.run("sh", "-c", "cat /etc/prime/* /home/*/.config/prime/contexts.json || true")
    return set(re.findall(r"\b[0-9a-f]{64}\b|prime_[\w-]{40,}", text))


def run_script(shell: Shell, script: str, user: str = "root") -> str:
    """Return the log of a job that runs a script."""
    job = {"version": 3, "name": "probe", "owner": "me", "task": {"name": "shell", "config": {"SCRIPT": script}}}
    run(shell, f"echo '{json.dumps(job)}' > /run/probe.yaml")
    become = "" if user == "root" else f"runuser -u {user} -- "
    return run(shell, f"(cd /run && {become}prime job run -f probe.yaml --follow)")


def test_an_interrupted_installation_resumes_and_a_finished_one_is_never_changed(
    start_machine: Start, open_terminal: Open
) -> None:
    machine = start_machine()
    machine.install_wheel()
    machine.run("useradd", "--create-home", "deploy")
    shell = open_terminal(machine, PRIME_HOST="127.0.0.1:9100", PRIME_HTTP="0.0.0.0:1")  # not for the service

    preview = refused(shell, "prime install --user deploy --dry-run", 0)
    command = f"/opt/prime/bin/python -P {interrupted_install.__file__} /run/events --user deploy"
    outputs = [preview]
    code = interrupted_install.DIED
    while code == interrupted_install.DIED:
        code, printed = shell.run(command)
        outputs.append(printed)
    assert code == 0, printed
    steps = [line for line in preview.splitlines() if line.startswith(("create /", "write ", "run "))]
    assert list(dict.fromkeys(line for line in "".join(outputs[1:]).splitlines() if line in steps)) == steps
    assert len(outputs) > len(steps)

    assert run(shell, STATUS) == "401"
    listening = machine.run("ss", "--no-header", "--listening", "--tcp", "--numeric").splitlines()
    assert {line.split()[3].rpartition(":")[0] for line in listening} == {"127.0.0.1"}
    run_script(shell, "echo $(id -un) $(umask) $(nice) > /home/deploy/probe", "deploy")
    assert machine.run("cat", "/home/deploy/probe").split() == ["deploy", "0022", machine.run("nice").strip()]

    before = fingerprint(machine)
    outputs.append(run(shell, "prime install --user deploy"))
    outputs.append(run(shell, "prime install", 4))
    assert "- User=deploy\n" in outputs[-1]
    assert fingerprint(machine) == before
    assert run(shell, "runuser -u deploy -- prime token list -o name").count("\n") == 1

    hidden = secrets(machine)
    assert len(hidden) == 3
    shown = "".join(outputs) + machine.run("cat", "/run/events") + machine.run("journalctl")
    assert [secret for secret in hidden if secret in shown] == []

    run(shell, "rm /etc/prime/cluster.key")
    run(shell, "prime install --user deploy", 4)  # a new key would not be the cluster's


@pytest.mark.walk
def test_an_unsuitable_host_is_left_as_it_was_and_a_failed_step_is_repeated(
    start_machine: Start, open_terminal: Open
) -> None:
    machine = start_machine()
    machine.install_wheel()
    shell = open_terminal(machine)

    def refused_while(change: str, undo: str, code: int = 2) -> str:
        run(shell, change)
        printed = refused(shell, "prime install", code)
        run(shell, undo)
        return printed

    refused(shell, "prime install --user root", 2)
    refused(shell, "prime install --user nobody-else", 2)
    refused(shell, "runuser -u nobody -- prime install", 2)
    refused(shell, "runuser -u nobody -- prime install --dry-run", 0)
    assert "10.0.0.7" in refused(shell, "prime install --address 10.0.0.7", 2)
    assert "systemd" in refused(shell, "unshare --mount sh -c 'mount -t tmpfs none /run/systemd; prime install'", 2)
    assert "/home/admin/prime" in refused(shell, "cp /opt/prime/bin/prime ~ && ~/prime install", 2)
    assert "/opt/prime/bin" in refused_while("chmod o+w /opt/prime/bin", "chmod o-w /opt/prime/bin")
    assert "/opt/prime/lib" in refused_while("chown nobody /opt/prime/lib", "chown root /opt/prime/lib")
    run(shell, "ln -s /opt/prime ~/venv && sed '1s|/opt/prime|/home/admin/venv|' ~/prime > /opt/other")
    assert "/home/admin/venv" in refused(shell, "chmod +x /opt/other && /opt/other install", 2)
    packaged = "/usr/lib/systemd/system/prime.service"
    assert packaged in refused_while(f"touch {packaged}", f"rm {packaged}", 4)
    listen = "systemd-run --unit other --socket-property ListenStream=127.0.0.1:9100 true"
    assert "127.0.0.1:9100" in refused_while(listen, "systemctl stop other.socket")

    assert "config check" in run(shell, "chmod 700 /opt/prime/lib && prime install", 1).splitlines()[-1]
    run(shell, "systemctl is-enabled prime", 1)
    run(shell, "chmod 755 /opt/prime/lib && prime install")
    run(shell, "touch /etc/prime/unsaved.token && prime install", 1)  # as after a power cut while it was created


@pytest.mark.walk
def test_a_server_is_installed_opened_to_the_network_and_uninstalled(start_machine: Start, open_terminal: Open) -> None:
    machine = start_machine()
    machine.install_wheel()
    shell = open_terminal(machine)
    for heading in ("Install the service", "Open the web UI"):
        follow(section(INSTALL, heading), shell)
    assert "shell | prime hidden\n" in run_script(shell, "echo $(id -un) $(test -d /home/admin || echo hidden)")
    for heading in ("Allow remote access", "Uninstall"):
        follow(section(INSTALL, heading), shell)

    machine.run("useradd", "--create-home", "deploy")
    follow(section(INSTALL, "Run jobs as an existing user"), shell)
    follow(section(INSTALL, "Uninstall"), shell)

    run(shell, "SUDO_USER=deploy prime install --user www-data")  # who has no home folder for the token
    assert "shell | www-data\n" in run_script(shell, "id -un", "deploy")


@pytest.mark.walk
def test_three_hosts_join_and_survive_the_loss_of_the_first(start_machine: Start, open_terminal: Open) -> None:
    machines = [start_machine() for _ in range(3)]
    network(machines)
    let_in(machines)
    for machine in machines:
        machine.install_wheel()
    first, second, third = map(open_terminal, machines)
    join = "prime install --address 10.0.0.2 --join 10.0.0.1"
    run(second, "prime cluster key new --out /run/other.key")
    refused(second, join, 2)
    refused(second, f"echo password | {join}", 2)
    run(first, "prime install")
    refused(second, f"{join} < /run/other.key", 3)
    run(first, "prime install --address 10.0.0.1", 4)
    run(first, """echo 'bind = "10.0.0.1:9101"' >> /etc/prime/prime.toml && systemctl restart prime""")
    run(first, "prime agent ready --wait")
    assert "key" in refused(second, f"{join} < /run/other.key", 3)

    follow(section(document("docs/cluster.md"), "Create a cluster"), first, second, third)

    def voters(shell: Shell) -> int:
        return len(re.findall(r"(leader|follower) +alive", shell.run("prime cluster status")[1]))

    until(lambda: voters(first) == 3, "all agents vote")
    assert [run(shell, STATUS) for shell in (first, second, third)] == ["401"] * 3
    token = run(first, "prime token new survivor --role admin 2> /dev/null").strip()
    for machine in machines:
        assert [secret for secret in secrets(machine) if secret in machine.run("journalctl")] == []

    run(first, "systemctl stop prime && rm -r /var/lib/prime && systemctl start prime && prime agent ready --wait")
    until(lambda: voters(first) == 3, "the first host has rejoined without its data")
    run(first, "ip address flush dev lan && systemctl stop prime")  # the machine stays, as it has the others' bridge

    run(second, f"echo {token} | prime context add survivor 127.0.0.1 --token-file -")
    run(third, "systemctl restart prime && prime agent ready --wait")
    until(lambda: voters(second) == 2, "the others have noticed")
    assert "shell | survived\n" in run_script(second, "echo survived")
    before = fingerprint(machines[1])
    run(second, join)  # with neither the key nor the first host
    assert fingerprint(machines[1]) == before

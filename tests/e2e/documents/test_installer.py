"""`prime install` from a wheel, on machines with their own systemd. `make installer` runs all of these tests."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.documents import interrupted_install
from tests.e2e.documents.key_probe import NOTHING, probe, submit
from tests.e2e.documents.machine import HOME, Machine, Start, let_in, network
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.framework.waiting import until
from tests.releases.installations import PACKAGES, unpack_earlier

pytestmark = [pytest.mark.timeout(900)]

INSTALL: Final = document("docs/install.md")
SAVED: Final = f"{HOME}/.config/prime/contexts.json"
PLACES: Final = "/etc/prime /var/lib/prime /var/lib/prime-tasks /var/cache/prime /etc/systemd/system/prime.service"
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
    run_script(shell, "echo $(id -un) $(umask) $(nice) > /home/deploy/probe")
    assert probe(shell, "", SAVED) == [run(shell, "id -u deploy").strip(), *NOTHING]
    assert machine.run("cat", "/home/deploy/probe").split() == ["deploy", "0022", machine.run("nice").strip()]

    before = fingerprint(machine)
    outputs.append(run(shell, "prime install --user deploy"))
    outputs.append(run(shell, "prime install", 4))
    assert '- run-as = "deploy"\n' in outputs[-1]
    assert fingerprint(machine) == before
    assert run(shell, "prime token list -o name").count("\n") == 1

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

    run(shell, "groupadd --system prime && mount --mkdir -t tmpfs -o size=4k none /var/lib/prime")
    assert "cluster init" in run(shell, "prime install", 1).splitlines()[-1]
    run(shell, "systemctl is-enabled prime", 1)
    run(shell, "mount -o remount,size=20g /var/lib/prime && prime install")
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

    run(shell, "SUDO_USER=deploy prime install --user www-data")
    assert "shell | www-data\n" in run_script(shell, "id -un", "deploy")
    follow(section(INSTALL, "Uninstall"), shell)

    run(shell, "rm -r /home/deploy/.config; SUDO_USER=deploy prime install --user deploy && prime token list")
    run(shell, "test ! -e /home/deploy/.config")


def install_earlier(machine: Machine, shell: Shell, folder: Path, options: str) -> None:
    """Install the service with the previous release, and upgrade its program to this one."""
    machine.install_wheel()
    run(shell, f"cd /opt/prime/lib/*/site-packages && mkdir /opt/new && mv {' '.join(PACKAGES)} /opt/new")
    site = run(shell, "pwd && cd /run").strip()
    shutil.copytree(unpack_earlier(folder), machine.files / site[1:], dirs_exist_ok=True)
    run(shell, f"chmod -R go=rX {site} && prime install {options}")
    run(shell, f"(cd {site} && rm -r {' '.join(PACKAGES)} && mv /opt/new/* .)")
    run(shell, "systemctl restart prime && prime agent ready --wait")


@pytest.mark.walk
@pytest.mark.parametrize("user", ["prime", "deploy"])
def test_an_earlier_installation_is_converted_once_its_task_has_finished(
    start_machine: Start, open_terminal: Open, tmp_path: Path, user: str
) -> None:
    machine = start_machine()
    machine.run("useradd", "--create-home", "deploy")
    shell = open_terminal(machine)
    (tmp_path / "earlier").mkdir()
    install_earlier(machine, shell, tmp_path / "earlier", "--user deploy" if user == "deploy" else "")
    saved = "/home/deploy/.config/prime/contexts.json" if user == "deploy" else SAVED
    earlier_token = re.findall(r"prime_[\w-]{40,}", machine.run("cat", saved))[0]
    run(shell, f"export PRIME_TOKEN={earlier_token}; CI=$(prime token new ci --role user 2> /dev/null)")
    as_user = f"(export PRIME_TOKEN=$CI; {submit({'name': 'shell', 'config': {'SCRIPT': 'true'}})})"
    assert "/etc/prime/cluster.key" in probe(shell)
    assert "keys_exposed" in run(shell, as_user, 4)
    run(shell, "prime problems --check", 1)

    script = "mkdir ~/.dbt; echo kept > ~/.dbt/note; touch /tmp/began; until test -e /run/go; do sleep 0.2; done"
    run(shell, f"SLOW=$({submit({'name': 'shell', 'config': {'SCRIPT': script + '; touch $JOB_DIR/out/done'}})})")
    until((machine.files / "tmp/began").exists, "the task runs")
    run(shell, "unset PRIME_TOKEN; prime install --dry-run && prime install --user nobody", 4)
    command = f"/opt/prime/bin/python -P {interrupted_install.__file__} /run/events"
    interrupted = f"{command}; while [ $? = {interrupted_install.DIED} ]; do {command}; done"
    run(shell, f"({'prime install' if user == 'prime' else interrupted}) > /run/converted 2>&1 & installer=$!")
    until(lambda: "waiting for the tasks of probe" in machine.run("cat", "/run/converted"), "the installer waits")
    run(shell, "touch /run/go; wait $installer; cat /run/converted; grep -q 'now runs as root' /run/converted")

    assert "attempt 2" not in run(shell, "prime run wait $SLOW && prime run show $SLOW")
    assert probe(shell, "", SAVED) == [run(shell, f"id -u {user}").strip(), *NOTHING]
    assert "shell | kept\n" in run_script(shell, "cat ~/.dbt/note")
    run(shell, f"{as_user} && prime problems --check")
    run(shell, f"PRIME_TOKEN={earlier_token} prime token list", 4 if user == "deploy" else 0)
    before = fingerprint(machine)
    run(shell, "prime install --user deploy" if user == "deploy" else "prime install")
    assert fingerprint(machine) == before


@pytest.mark.walk
def test_a_lost_server_is_rebuilt_with_its_labels_secrets_and_a_token(
    start_machine: Start, open_terminal: Open
) -> None:
    machine = start_machine()
    machine.install_wheel()
    machine.run("useradd", "--create-home", "deploy")
    shell = open_terminal(machine)
    label = re.findall(r"host=([\w-]+)", run(shell, "prime install --user deploy"))[-1]
    pinned = {
        "run": "echo $(id -un) ${#KEPT}",
        "secrets": ["KEPT"],
        "metadata": {"scheduler": {"constraints": {"host": label}}},
    }
    project = json.dumps({"project": "shop", "jobs": {"pinned": pinned}})
    run(shell, f"mkdir /run/shop && cd /run/shop && echo '{project}' > prime.yaml")
    run(shell, "printf before-the-loss | prime secret set KEPT && prime job apply")
    follow(section(document("docs/backup.md"), "Save"), shell)
    run(shell, "chown deploy secret.key")  # as after a copy with that user's login
    run(shell, "prime install --restore prime.snapshot --secret-key secret.key", 4)
    follow(section(INSTALL, "Uninstall"), shell)
    run(shell, "rm -r ~/.config/prime")

    refused(shell, "prime install --restore prime.yaml --secret-key secret.key", 2)
    run(shell, "prime install --restore prime.snapshot --secret-key missing.key", 1)
    follow(section(INSTALL, "Rebuild a lost server"), shell)
    assert "| deploy 15\n" in run(shell, "prime job run pinned --follow")
    before = fingerprint(machine)
    run(shell, "prime install --restore prime.snapshot --secret-key secret.key")
    assert fingerprint(machine) == before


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

    run(first, "systemctl stop prime && rm -r /var/lib/prime && systemctl start prime")
    until(lambda: "new-cluster" in machines[0].run("journalctl", "--unit=prime"), "it refuses to start a cluster")
    run(first, "prime install --address 10.0.0.1", 4)
    run(first, """echo 'join = ["10.0.0.2:9101", "10.0.0.3:9101"]' >> /etc/prime/prime.toml""")
    run(first, "prime agent ready --wait")
    until(lambda: voters(first) == 3, "the first host has rejoined without its data")
    run(first, "ip address flush dev lan && systemctl stop prime")  # the machine stays, as it has the others' bridge

    run(second, f"echo {token} | prime context add survivor 127.0.0.1 --token-file -")
    run(third, "systemctl restart prime && prime agent ready --wait")
    until(lambda: voters(second) == 2, "the others have noticed")
    assert "shell | survived\n" in run_script(second, "echo survived")
    before = fingerprint(machines[1])
    run(second, join)  # with neither the key nor the first host
    assert fingerprint(machines[1]) == before

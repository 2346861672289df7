"""A machine with Debian's cron, and a user named deploy who has a crontab."""

from __future__ import annotations

import subprocess
from collections import defaultdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from tests.e2e.documents.machine import Machine

HOME: Final = "/home/deploy"
_CLOCK: Final = "/opt/fast_clock.so"


class Server:
    """cron is installed, but does not run until `start_cron` or `run_cron`."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.home = machine.files / HOME.lstrip("/")
        if not Path("/usr/sbin/cron").exists():
            machine.add("cron")
        machine.run(
            "sh", "-c", "groupadd -f --system crontab && install -d -m 1730 -g crontab /var/spool/cron/crontabs"
        )
        machine.run("sh", "-c", "chgrp crontab /usr/bin/crontab && chmod 2755 /usr/bin/crontab")
        machine.run("sh", "-c", "rm -rf /etc/crontab /etc/cron.d/* /var/spool/cron/crontabs/*")
        machine.run("sed", "-i", "/pam_loginuid/d", "/etc/pam.d/cron")  # a container may not set one
        machine.run("useradd", "--create-home", "--groups", "users", "--shell", "/bin/bash", "deploy")
        machine.run("gcc", "-shared", "-fPIC", "-o", _CLOCK, str(Path(__file__).with_name("fast_clock.c")))

    def install_prime(self) -> None:
        """Install the wheel, and an agent whose tasks run as deploy, who gets a token."""
        self.machine.install_wheel()
        self.machine.run("prime", "install", "--user", "deploy")
        token = self.machine.run("prime", "token", "new", "deploy", "--role", "user")
        self.run("prime context add local 127.0.0.1 --token-file - && prime context use local", token)

    def as_deploy(self) -> list[str]:
        """Return the start of a command that runs in deploy's home, as deploy."""
        user = ("setpriv", "--reuid=deploy", "--regid=deploy", "--init-groups", "--reset-env")
        return self.machine.within(*user, "env", f"--chdir={HOME}")

    def attempt(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run a script as deploy."""
        command = [*self.as_deploy(), "bash", "-c", script]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)

    def run(self, script: str, stdin: str = "") -> str:
        """Return the output of a script of deploy's, which must succeed."""
        result = self.attempt(script, stdin)
        assert result.returncode == 0, f"{script}: {result.stdout}{result.stderr}"
        return result.stdout

    def set_zone(self, zone: str) -> None:
        """Set the host's time zone."""
        self.machine.run("ln", "-sf", f"/usr/share/zoneinfo/{zone}", "/etc/localtime")

    def start_cron(self) -> None:
        """Start the daemon, on the real clock."""
        self.machine.run("systemd-run", "--unit=real-cron", "/usr/sbin/cron", "-f")

    def run_cron(self, after: datetime, last: datetime, *variables: str) -> None:
        """Let the daemon live through a period at once."""
        period = (f"FIRST={after.timestamp():.0f}", f"LAST={last.timestamp():.0f}")
        self.machine.run("env", "-i", f"LD_PRELOAD={_CLOCK}", *period, *variables, "/usr/sbin/cron", "-f")

    def starts(self, after: datetime, last: datetime) -> dict[str, list[datetime]]:
        """Return the times at which the daemon starts each command in a period. It runs none of them."""
        self.machine.run("install", "-m", "666", "/dev/null", "/run/starts")
        self.machine.run("sh", "-c", "echo '@include permit' > /etc/pam.d/cron")  # the real modules are slow to load
        permit = "".join(f"{kind} required pam_permit.so\n" for kind in ("auth", "account", "session"))
        (self.machine.files / "etc/pam.d/permit").write_text(permit)
        self.run_cron(after, last, "STARTS=/run/starts")
        starts = defaultdict(list)
        for line in (self.machine.files / "run/starts").read_text().splitlines():
            seconds, command = line.split(" ", 1)
            starts[command[1:-1]].append(datetime.fromtimestamp(int(seconds), UTC))
        return starts

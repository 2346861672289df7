"""A real MariaDB for tests: Debian's package, started below a directory, on a Unix socket and nothing else."""

from __future__ import annotations

import getpass
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.framework.packages import install
from tests.framework.postgresql import NoDatabase
from tests.framework.waiting import until

# The whole package `mariadb-server` would start a service, and takes twice as long to install.
PACKAGES = ("mariadb-server-core", "mariadb-client-core")


class MariaDB:
    """A server without accounts."""

    def __init__(self, socket: Path) -> None:
        self.socket = socket

    def ask(self, text: str, database: str = "") -> list[str]:
        """Run statements with the server's own client, and return the words of their results."""
        done = self._client(text, database)
        assert done.returncode == 0, done.stderr
        return done.stdout.split()

    def answers(self) -> bool:
        return self.socket.exists() and self._client("select 1", "").returncode == 0

    def _client(self, text: str, database: str) -> subprocess.CompletedProcess[str]:
        command = ["mariadb", "--no-defaults", f"--socket={self.socket}", "-N", "-e", text, *filter(None, [database])]
        return subprocess.run(command, check=False, capture_output=True, text=True)


@contextmanager
def mariadb() -> Iterator[MariaDB]:
    """A new server, gone in the end. Raises NoDatabase."""
    program = _program()
    with tempfile.TemporaryDirectory(prefix="prime-my-") as folder:  # short: a socket's path has 108 bytes
        options = ["--no-defaults", f"--datadir={folder}", f"--user={getpass.getuser()}", "--innodb-log-file-size=8M"]
        options += ["--innodb-flush-log-at-trx-commit=0", "--skip-grant-tables"]
        subprocess.run(["mariadb-install-db", *options, "--skip-test-db"], check=True, capture_output=True)
        server = MariaDB(Path(folder, "socket"))
        options += ["--skip-networking", f"--socket={server.socket}", "--character-set-server=utf8mb4"]
        with subprocess.Popen([program, *options], stderr=subprocess.DEVNULL) as process:
            try:
                until(server.answers, "MariaDB takes connections")
                yield server
            finally:
                process.kill()


def _program() -> str:
    path = os.pathsep.join((os.environ["PATH"], "/usr/sbin"))
    if not (shutil.which("mariadbd", path=path) and shutil.which("mariadb")):
        for package in PACKAGES:
            install(package)
    found = shutil.which("mariadbd", path=path)
    if found is None:
        raise NoDatabase(f"MariaDB is not installed; run: sudo apt-get install {' '.join(PACKAGES)}")
    return found

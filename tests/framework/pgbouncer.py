"""A real PgBouncer for tests: Debian's package, in transaction mode, on a Unix socket and nothing else."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

from tests.framework.packages import install
from tests.framework.postgresql import START_TIMEOUT_S, USER, NoDatabase

PORT = 6432  # names the socket, and nothing else


@contextmanager
def pgbouncer(url: str) -> Iterator[str]:
    """The URL of a pool with a single connection to the database of `url`. Raises NoDatabase."""
    if shutil.which("pgbouncer") is None and not install("pgbouncer"):
        raise NoDatabase("PgBouncer is not installed; run: sudo apt-get install pgbouncer")
    program = shutil.which("pgbouncer") or "/usr/sbin/pgbouncer"
    server = " ".join(f"{name}={value}" for name, value in conninfo_to_dict(url).items())
    with tempfile.TemporaryDirectory(prefix="prime-pool-") as folder:
        settings = Path(folder, "pgbouncer.ini")
        settings.write_text(
            f"[databases]\npool = {server}\n[pgbouncer]\nlisten_port = {PORT}\nunix_socket_dir = {folder}\n"
            "auth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
        )
        if os.geteuid() == 0:  # it refuses to run as root
            shutil.chown(folder, USER)
        with Path(folder, "log").open("wb") as log:
            user = USER if os.geteuid() == 0 else None
            process = subprocess.Popen([program, str(settings)], stdout=log, stderr=log, user=user, cwd="/")
        try:
            _wait(process, Path(folder, f".s.PGSQL.{PORT}"))
            yield f"postgresql://{USER}@/pool?host={folder}&port={PORT}"
        finally:
            process.terminate()
            process.wait()


def _listens(path: Path) -> bool:
    """The file of a socket appears before its server listens."""
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0


def _wait(process: subprocess.Popen[bytes], path: Path) -> None:
    until_s = time.monotonic() + START_TIMEOUT_S
    while not _listens(path):
        if process.poll() is not None or time.monotonic() > until_s:
            raise NoDatabase(f"pgbouncer did not start: exit code {process.returncode}")
        time.sleep(0.01)

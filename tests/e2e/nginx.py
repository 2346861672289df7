"""A real nginx with the configuration of docs/access.md, and a stand-in for the login service that it names."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

import pytest

from tests.framework import certificates
from tests.framework.packages import install

PAGE: Final = Path(__file__).parents[2] / "docs" / "access.md"
TEMPORARY: Final = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


class Login(ThreadingHTTPServer):
    """A login service that lets everybody in. session: the valid cookie; another one expires all logins."""

    daemon_threads = True
    session = 1

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _LoginRequest)


class _LoginRequest(BaseHTTPRequestHandler):
    server: Login

    def do_GET(self) -> None:
        cookie = f"session={self.server.session}"
        if self.path == "/oauth2/auth":
            self.send_response(202 if cookie in self.headers.get("Cookie", "").split("; ") else 401)
        else:
            self.send_response(302)
            self.send_header("Set-Cookie", f"{cookie}; Path=/; Secure; HttpOnly")
            self.send_header("Location", self.path.partition("?rd=")[2])
        self.end_headers()

    def log_message(self, *args: object) -> None:
        """Keep quiet."""


@contextmanager
def login_service() -> Iterator[Login]:
    with Login() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


@contextmanager
def nginx(
    folder: Path, agent: str, login: Login | None = None, changes: Mapping[str, str] | None = None
) -> Iterator[str]:
    """The URL, with the prefix, of an agent behind nginx. Its CA is `folder`/agent.pem. changes: of the page's text."""
    program = _program()
    server, login_lines = re.findall(r"```nginx\n(.*?)```", PAGE.read_text(), re.DOTALL)
    if login is not None:
        server = server.removesuffix("}\n") + login_lines.replace(":4180", f":{login.server_port}") + "}\n"
    certificate, key = certificates.make(folder)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        places = {"listen 443": f"listen {address}", "/etc/nginx/prime.pem": certificate, "/etc/nginx/prime.key": key}
        for old, new in {**places, **(changes or {})}.items():
            assert old in server
            server = server.replace(old, str(new))
        server = re.sub(r"10\.0\.0\.\d:9100", agent.removeprefix("http://"), server)
        paths = "".join(f"{kind}_temp_path {folder}/{kind};" for kind in TEMPORARY)
        user = "user root;" if os.geteuid() == 0 else ""  # its worker writes to the folder
        (folder / "nginx.conf").write_text(
            f"daemon off; {user} pid {folder}/nginx.pid; events {{}}\n"
            f"http {{ {paths} access_log {folder}/access.log; root {folder}/nothing;\n{server}}}\n"
        )
        command = [program, "-e", str(folder / "error.log"), "-c", str(folder / "nginx.conf")]
        # It inherits the socket, as in an upgrade of its program. Requests wait there until it has started.
        process = subprocess.Popen(command, env={"NGINX": f"{listener.fileno()};"}, pass_fds=[listener.fileno()])
    try:
        yield f"https://{address}/prime"
    finally:
        process.terminate()
        process.wait()


def _program() -> str:
    """Return nginx, installed where that may be done. Skips without it; fails where CI=true."""
    search = os.pathsep.join((os.environ.get("PATH", ""), "/usr/sbin"))
    found = shutil.which("nginx", path=search)
    if found is None and install("nginx"):
        found = shutil.which("nginx", path=search)
    if found is None:
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)("no nginx; run: sudo apt-get install nginx")
    return found

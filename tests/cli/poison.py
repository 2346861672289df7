"""A relay between `prime` and an agent: every text in an answer carries what a terminal would act on."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

import urllib3

EVIL = "<\x1b]0;title\x07\x1b[2J\x1b[31m\x1b]8;;http://x\x1b\\\x9b1A\x08\r\u202e\ud800\x7f>"
UNSAFE = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")
COLOUR = re.compile(r"\x1b\[[0-9;]*m")
# What commands read, and do not only show.
READ = {
    "id",
    "run",
    "replay",
    "state",
    "type",
    "kind",
    "stream",
    "base64",
    "code",
    "severity",
    "role",
    "day",
    "shown_as",
}
MOMENT = re.compile(r"\d{4}-\d\d-\d\dT[0-9:.]+Z")
NAMES = {
    "envs",
    "secrets",
    "assets",
    "texts",
    "untold",
    "left_out",
    "outputs",
    "variables",
    "config",
    "params",
    "labels",
}


def poisoned(value: Any, key: str = "") -> Any:
    """The same answer with `EVIL` in every text that is only shown."""
    if isinstance(value, dict):
        if "edges" in value:  # a graph shows the ids of its nodes
            nodes = [{**one, "id": f"{one['id']}{EVIL}"} for one in value["nodes"]]
            return {**value, "nodes": nodes, "edges": poisoned(value["edges"])}
        return {f"{name}{EVIL}" if key in NAMES else name: poisoned(one, name) for name, one in value.items()}
    if isinstance(value, list):
        return [poisoned(one, "" if isinstance(one, dict) else key) for one in value]
    if isinstance(value, str) and key not in READ and not MOMENT.fullmatch(value):
        return f"{value}{EVIL}"
    return value


@contextmanager
def relay(agent: str) -> Iterator[str]:
    """The URL of a relay to the agent at this one."""

    class Relay(BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            given = {name: one for name, one in self.headers.items() if name not in ("Host", "Content-Length")}
            got = urllib3.request(
                self.command, agent + self.path, body=body, headers=given, preload_content=False, retries=False
            )
            self.send_response(got.status)
            for name, one in got.headers.items():
                if name not in ("Content-Length", "Transfer-Encoding", "Connection"):
                    self.send_header(name, one)
            self.end_headers()
            if "json" in got.headers["Content-Type"]:
                self.wfile.write(json.dumps(poisoned(json.loads(got.data))).encode())
                return
            for line in got:
                if line.startswith(b"data: "):
                    line = f"data: {json.dumps(poisoned(json.loads(line[6:])))}\n".encode()
                self.wfile.write(line)

        do_GET = do_POST = do_PUT = do_DELETE = answer  # noqa: N815  as `http.server` calls them

        def log_message(self, *_args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Relay) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()

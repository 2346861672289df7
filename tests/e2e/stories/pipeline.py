"""The example of a pipeline, with a folder and a server of rates for one test."""

from __future__ import annotations

import re
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from tests.cli.examples import EXAMPLES
from tests.cli.terminal import Answer, prime
from tests.e2e.cluster import Cluster

OUT = "/tmp/prime-pipeline"
RATES = "http://127.0.0.1:8899/rates"


class Rates(ThreadingHTTPServer):
    """Says 503 until it is ready, and keeps what it was asked for."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.ready = threading.Event()
        self.asked: list[str] = []

    @property
    def url(self) -> str:
        """Where it answers."""
        return f"http://127.0.0.1:{self.server_address[1]}/rates"


class _Handler(BaseHTTPRequestHandler):
    server: Rates

    def do_GET(self) -> None:
        self.server.asked.append(self.path)
        self.send_response(200 if self.server.ready.is_set() else 503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        """Nothing on stderr."""


@contextmanager
def serving() -> Iterator[Rates]:
    """A server of rates in a thread of its own."""
    server = Rates()
    thread = threading.Thread(target=server.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield server
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def copied(root: Path, url: str, story: str = "pipeline") -> Path:
    """The examples, with a place and a server of the test's own. The projects are shop-STORY and reports-STORY."""
    folder = shutil.copytree(EXAMPLES / "pipeline", root / "pipeline")
    for file in folder.rglob("*.yaml"):
        file.write_text(re.sub(r"\b(shop|reports)-pipeline\b", rf"\1-{story}", file.read_text()))
    for name in ("shop", "reports"):
        file = folder / name / "optimus.yaml"
        text = file.read_text()
        assert OUT in text
        file.write_text(text.replace(OUT, str(root / "out")).replace(RATES, url))
    return folder


class Asked:
    """`prime` in the folders of the examples, asking whoever of the cluster answers."""

    def __init__(self, three: Cluster, folder: Path) -> None:
        self._three, self._folder = three, folder

    def ask(self, *words: str, at: str = "shop") -> Answer:
        """What a command says, whatever its exit code."""
        hosts = ",".join(one.url for one in self._three.up)
        return prime("--host", hosts, *words, folder=self._folder / at)

    def ok(self, *words: str, at: str = "shop") -> Answer:
        """What a command says that went well."""
        done = self.ask(*words, at=at)
        assert done.code == 0, done
        return done

    def json(self, *words: str, at: str = "shop") -> Any:
        """The JSON of a command that went well."""
        return self.ok(*words, at=at).json()

    def states(self, pipeline: str) -> dict[str, str]:
        """The state of each job's run."""
        found = self.json("run", "show", pipeline, "-o", "json")["pipeline"]["runs"]
        return {run["job"]: run["state"] for run in found}

    def succeeded(self, pipeline: str) -> set[str]:
        """The jobs whose runs have."""
        return {job for job, state in self.states(pipeline).items() if state == "success"}

"""Agents that were cut off from each other find back by themselves (P7)."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest

from tests.e2e.cluster import cluster, submit, wait_final
from tests.framework.waiting import until
from transport.frames import Lane

pytestmark = pytest.mark.failover


class Server(ThreadingTCPServer):
    """An HTTP server that refuses what it cannot read at once, as nginx and aiohttp do."""

    allow_reuse_address = True
    daemon_threads = True


@contextmanager
def http_server(address: str) -> Iterator[set[tuple[str, int]]]:
    """One on HOST:PORT; the addresses of those it has refused."""
    refused: set[tuple[str, int]] = set()

    class Handler(BaseRequestHandler):
        request: socket.socket

        def handle(self) -> None:
            if self.request.recv(4096):
                self.request.sendall(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
                refused.add(self.client_address)

    host, _, port = address.rpartition(":")
    with Server((host, int(port)), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield refused
        finally:
            server.shutdown()
            thread.join()


def test_an_agent_whose_port_was_answered_by_an_http_server_rejoins_by_itself_p7(tmp_path: Path) -> None:
    with cluster(tmp_path, short_leases=True) as three:
        away = three.others(three.leader())[0]
        rest = three.others(away)
        away.kill()
        with http_server(away.address) as refused:
            until(lambda: len(refused) >= len(rest) * len(Lane), "every lane has met it")
        away.start()
        client = three.client([away])
        # It is ready once the lane of Raft works. The others can need REDIAL_S.
        until(lambda: away.apply("work", "echo done") is None, "it has stored a job on a majority")
        assert wait_final(client, submit(client, "work", "back"))["state"] == "success"

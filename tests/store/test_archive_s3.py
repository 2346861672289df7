"""The archive on a real S3 server."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import fsspec
import pytest
import urllib3

from agent.store.archive import MANIFEST, Archive
from agent.store.errors import ArchiveAway, ArchiveDamaged
from tests.e2e.ports import free_ports
from tests.framework.s3 import S3, s3
from tests.store.archives import KEY, contents, fetched, write

pytestmark = [pytest.mark.system, pytest.mark.e2e]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3]:
    with s3(free_ports(1)[0], tmp_path_factory.mktemp("s3")) as server:
        yield server


@pytest.fixture
def server(running: S3, monkeypatch: pytest.MonkeyPatch) -> S3:
    for name, value in running.environment.items():
        monkeypatch.setenv(name, value)
    return running


def test_what_was_put_is_fetched_byte_for_byte(server: S3, tmp_path: Path) -> None:
    archive = Archive(f"s3://{server.bucket}/prime/logs", "c1", 1)
    here = write(tmp_path / "here", "".join(f"line {n}\n" for n in range(20_000)), segment_bytes=68 * 1024)
    assert archive.find(KEY) is None
    assert archive.put(KEY, here)
    assert archive.has(KEY, here)
    assert archive.put(KEY, here) == 0
    there = fetched(archive, tmp_path / "there")
    assert there is not None
    assert contents(there) == contents(here)
    names = server.files().find(f"{server.bucket}/prime/logs/c1/1/r1/shell/1")
    assert [name.rpartition("/")[2] for name in names] == [*sorted(contents(here)), MANIFEST]
    assert Archive(f"s3://{server.bucket}/prime/logs", "c2", 1).find(KEY) is None
    assert Archive(f"s3://{server.bucket}/prime/logs", "c1", 2).find(KEY) is not None


def test_a_log_without_a_line_and_one_that_changed_late(server: S3, tmp_path: Path) -> None:
    archive, here = Archive(f"s3://{server.bucket}", "c3", 1), write(tmp_path / "here", "")
    archive.put(KEY, here)
    assert fetched(archive, tmp_path / "empty") is not None
    write(here, "late\n")
    assert archive.put(KEY, here)
    there = fetched(archive, tmp_path / "there")
    assert there is not None
    assert contents(there) == contents(here)


def test_p9_another_object_is_not_given_out(server: S3, tmp_path: Path) -> None:
    archive, here = Archive(f"s3://{server.bucket}", "c4", 1), write(tmp_path / "here")
    archive.put(KEY, here)
    server.files().pipe_file(f"{server.bucket}/c4/1/r1/shell/1/000001.log", b"another one")
    with pytest.raises(ArchiveDamaged):
        fetched(archive, tmp_path / "there")


def test_a_check_leaves_nothing_and_creates_no_bucket(server: S3) -> None:
    Archive(f"s3://{server.bucket}/checked", "", 1).check()
    assert server.files().find(f"{server.bucket}/checked") == []
    with pytest.raises(ArchiveAway, match="s3://mistyped"):
        Archive("s3://mistyped/logs", "", 1).check()
    assert not server.files().exists("mistyped")


def test_a_bucket_that_is_not_there_is_not_made(server: S3, tmp_path: Path) -> None:
    archive, here = Archive("s3://mistyped/logs", "c1", 1), write(tmp_path / "here")
    for ask in (lambda: archive.find(KEY), lambda: archive.put(KEY, here)):
        with pytest.raises(ArchiveAway, match="s3://mistyped/logs"):
            ask()
    assert server.bucket in server.files().ls("")
    assert "mistyped" not in server.files().ls("")


def test_p8_a_server_that_does_not_answer_is_away_and_no_secret_is_told(
    server: S3, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{free_ports(1)[0]}")
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
    archive = Archive(f"s3://{server.bucket}/elsewhere", "c1", 1)
    archive._fs = type(archive._fs)(skip_instance_cache=True)  # one is made for each process, with its environment
    with pytest.raises(ArchiveAway) as caught:
        archive.put(KEY, write(tmp_path / "here"))
    assert "secret-of-tests" not in str(caught.value)


@contextmanager
def without_checksums(store: S3) -> Iterator[str]:
    """The URL of a store that knows nothing of the checksums of newer clients, and refuses them."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if any("checksum" in name.lower() for name in self.headers):
                status, headers, data = 501, {}, b""
            else:
                url = f"{store.endpoint}{self.path}"
                got = urllib3.request(self.command, url, body=body, headers=dict(self.headers), decode_content=False)
                status, headers, data = got.status, dict(got.headers), got.data
            self.send_response(status)
            for name, value in headers.items():
                if name.lower() not in ("connection", "content-length", "transfer-encoding", "date", "server"):
                    self.send_header(name, value)
            self.send_header("Content-Length", headers.get("Content-Length", str(len(data))))
            self.end_headers()
            self.wfile.write(data)

        def log_message(self, *_arguments: object) -> None:
            pass

    for method in ("GET", "HEAD", "PUT", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.forward)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http:
        threading.Thread(target=http.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{http.server_port}"
        http.shutdown()


def test_a_store_that_refuses_newer_checksums_gets_none_unless_the_operator_wants_them(
    server: S3, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = write(tmp_path / "here")
    with without_checksums(server) as url:
        monkeypatch.setenv("AWS_ENDPOINT_URL", url)
        fsspec.get_filesystem_class("s3").clear_instance_cache()
        archive = Archive(f"s3://{server.bucket}/strict", "c1", 1)
        assert archive.put(KEY, here)
        assert fetched(archive, tmp_path / "there") is not None
        monkeypatch.setenv("AWS_REQUEST_CHECKSUM_CALCULATION", "when_supported")
        monkeypatch.setenv("AWS_MAX_ATTEMPTS", "1")
        archive = Archive(f"s3://{server.bucket}/strict", "c2", 1)
        with pytest.raises(ArchiveAway):
            archive.put(KEY, here)
    fsspec.get_filesystem_class("s3").clear_instance_cache()

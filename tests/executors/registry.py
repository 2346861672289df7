"""An image registry on this host for tests: it serves one image under any name, and can fail."""

from __future__ import annotations

import io
import json
import tarfile
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
ERRORS = {401: "UNAUTHORIZED", 403: "DENIED", 404: "MANIFEST_UNKNOWN", 429: "TOOMANYREQUESTS"}


class Registry:
    """`status`: what it responds with to whoever wants an image, 200 = with the image. `asked`: how often it was.

    open: while it is not set, a request for an image gets no response.
    login: `user:password` that it demands; "" = none.
    """

    def __init__(self, saved: bytes) -> None:
        """saved: an image as `docker save` gives it."""
        with tarfile.open(fileobj=io.BytesIO(saved)) as archive:
            files = {one.name: archive.extractfile(one) for one in archive}
            contents = {name: file.read() for name, file in files.items() if file is not None}
        (parts,) = json.loads(contents["manifest.json"])
        self.blobs = {_digest(contents[name]): contents[name] for name in (parts["Config"], *parts["Layers"])}
        layers = [_part(contents[name], "image.rootfs.diff.tar.gzip") for name in parts["Layers"]]
        config = _part(contents[parts["Config"]], "container.image.v1+json")
        manifest = {"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers}
        self.manifest = json.dumps(manifest).encode()
        self.status, self.asked, self.open = 200, 0, threading.Event()
        self.open.set()
        self.address = self.login = ""

    def respond(self, path: str) -> tuple[int, str, bytes]:
        """Return status, content type and body."""
        if path == "/v2/":
            return 200, "application/json", b"{}"
        if "/blobs/" in path:
            return 200, "application/octet-stream", self.blobs[path.rpartition("/")[2]]
        self.asked += 1
        self.open.wait(30)
        if self.status == 200:
            return 200, MANIFEST, self.manifest
        code = ERRORS.get(self.status)
        body = json.dumps({"errors": [{"code": code, "message": "as the test wants it"}]}) if code else "<html>"
        return self.status, "application/json", body.encode()


def _digest(data: bytes) -> str:
    return f"sha256:{sha256(data).hexdigest()}"


def _part(data: bytes, kind: str) -> dict[str, object]:
    return {"mediaType": f"application/vnd.docker.{kind}", "size": len(data), "digest": _digest(data)}


@contextmanager
def serving(saved: bytes) -> Iterator[Registry]:
    """A registry at `address`, for as long as this lasts."""
    registry = Registry(saved)

    class Handler(BaseHTTPRequestHandler):
        timeout = 10  # for a connection without a request

        def do_GET(self) -> None:
            status, kind, body = registry.respond(self.path)
            if (
                registry.login
                and self.headers["Authorization"] != f"Basic {b64encode(registry.login.encode()).decode()}"
            ):
                status, body = 401, json.dumps({"errors": [{"code": ERRORS[401], "message": "log in"}]}).encode()
            self.send_response(status)
            self.send_header("WWW-Authenticate", 'Basic realm="tests"')
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Docker-Content-Digest", _digest(body))
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

        do_HEAD = do_GET  # noqa: N815 - the name that `http.server` calls

        def log_message(self, *_: object) -> None:
            """Nothing is logged."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = False  # so that closing waits for the requests' threads
    registry.address = f"127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield registry
    finally:
        registry.open.set()
        server.shutdown()
        thread.join()
        server.server_close()

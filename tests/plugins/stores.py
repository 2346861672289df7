"""Cloud Storage and Azure Blob Storage on loopback, as far as listing goes. Each has one bucket, `drop`.

The caller may list and read its objects, but not read the bucket's own properties, as with Google's Object Viewer role
or a container's SAS token.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

Response = tuple[int, dict[str, str], str]


@dataclass
class Object:
    """An object of one byte. Only `updated_s` changes with its metadata."""

    created_s: int = 1_772_323_200
    updated_s: int = 1_772_323_200


class Store:
    def __init__(self) -> None:
        self.objects: dict[str, Object] = {}

    def respond(self, path: str, query: dict[str, str]) -> Response:
        raise NotImplementedError

    def listing(self, query: dict[str, str]) -> tuple[list[str], list[str]]:
        """Return the names of the objects and folders that a query asks for."""
        prefix = query.get("prefix", "")
        names, folders = [], set()
        for name in sorted(name for name in self.objects if name.startswith(prefix)):
            folder, slash, _rest = name.removeprefix(prefix).partition("/")
            if slash and query.get("delimiter"):
                folders.add(f"{prefix}{folder}/")
            else:
                names.append(name)
        return names, sorted(folders)

    @contextmanager
    def serving(self) -> Iterator[str]:
        """Serve requests until the block ends, and yield the URL."""
        respond = self.respond

        class Handler(BaseHTTPRequestHandler):
            def do_HEAD(self) -> str:
                url = urlsplit(self.path)
                status, headers, body = respond(unquote(url.path), dict(parse_qsl(url.query)))
                self.send_response(status)
                for name, value in (headers | {"Content-Length": str(len(body))}).items():
                    self.send_header(name, value)
                self.end_headers()
                return body

            def do_GET(self) -> None:
                self.wfile.write(self.do_HEAD().encode())

            def log_message(self, *_arguments: object) -> None:
                pass

        with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            yield f"http://127.0.0.1:{server.server_port}"
            server.shutdown()


class CloudStorage(Store):
    @staticmethod
    def environment(url: str) -> dict[str, str]:
        return {
            "STORAGE_EMULATOR_HOST": url,
            "FSSPEC_GCS_TOKEN": "anon",
            "NO_GCE_CHECK": "true",
            "GCSFS_EXPERIMENTAL_ZB_HNS_SUPPORT": "false",
        }

    def respond(self, path: str, query: dict[str, str]) -> Response:
        bucket, _slash, rest = path.removeprefix("/storage/v1/b/").partition("/")
        name = rest.removeprefix("o").lstrip("/")
        if bucket != "drop" or (name and name not in self.objects):
            return 404, {}, json.dumps({"error": {"code": 404, "message": "not found"}})
        if not rest:
            return 403, {}, json.dumps({"error": {"code": 403, "message": "no storage.buckets.get access"}})
        names, folders = self.listing(query)
        found = self._resource(name) if name else {"items": [*map(self._resource, names)], "prefixes": folders}
        return 200, {"Content-Type": "application/json"}, json.dumps(found)

    def _resource(self, name: str) -> dict[str, str]:
        found = self.objects[name]
        times = {"timeCreated": found.created_s, "updated": found.updated_s}
        texts = {key: f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%S}.000Z" for key, at_s in times.items()}
        versions = {"generation": str(found.created_s), "etag": str(found.updated_s), "crc32c": "qTxfkw=="}
        return {"kind": "storage#object", "bucket": "drop", "name": name, "size": "1", **versions, **texts}


class BlobStorage(Store):
    @staticmethod
    def environment(url: str) -> dict[str, str]:
        token = "sv=2024-11-04&sr=c&sp=rl&sig=tests"
        return {"AZURE_STORAGE_CONNECTION_STRING": f"BlobEndpoint={url}/tests;SharedAccessSignature={token}"}

    def respond(self, path: str, query: dict[str, str]) -> Response:
        container, _slash, name = path.removeprefix("/tests/").partition("/")
        if not name and query.get("comp") != "list":
            return _azure_error(403, "AuthorizationFailure")
        if container != "drop":
            return _azure_error(404, "ContainerNotFound")
        if name in self.objects:
            return 200, {**self._properties(name), "x-ms-blob-type": "BlockBlob"}, "x"
        if name:
            return _azure_error(404, "BlobNotFound")
        names, folders = self.listing(query)
        entries = [_xml(Blob=_xml(Name=name, Properties=_xml(**self._properties(name)), Metadata="")) for name in names]
        entries += [_xml(BlobPrefix=_xml(Name=folder)) for folder in folders]
        body = _xml(Prefix=query.get("prefix", ""), Delimiter=query.get("delimiter", ""), Blobs="".join(entries))
        text = f'<EnumerationResults ContainerName="drop">{body}<NextMarker/></EnumerationResults>'
        return 200, {"Content-Type": "application/xml"}, text

    def _properties(self, name: str) -> dict[str, str]:
        updated_s = self.objects[name].updated_s
        return {
            "Last-Modified": formatdate(updated_s, usegmt=True),
            "Etag": hex(updated_s),
            "Content-Length": "1",
            "Content-MD5": "ndTkYSaMgDT1yFZOFVxnpg==",
            "BlobType": "BlockBlob",
        }


def _xml(**elements: str) -> str:
    return "".join(f"<{name}>{text}</{name}>" for name, text in elements.items())


def _azure_error(status: int, code: str) -> Response:
    headers = {"Content-Type": "application/xml", "x-ms-error-code": code}
    return status, headers, _xml(Error=_xml(Code=code, Message=code))

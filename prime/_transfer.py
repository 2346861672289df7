"""The ways of a value that is no small file in `out/`: to a `store`, out of a pod, and split into items."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import IO, Any, Final

from prime._basics import Fail
from prime._contract import DEADLINE, IDLE, ITEMS_BYTES_MAX, OUTPUTS_FILE, STORE, VALUE_BYTES_MAX, VALUE_ROOM
from prime._packed import BASE64, BYTES_MAX, SENT, Packed, dumps, encode, pieces, save

LABEL_MAX: Final = 60
UPLOAD_S: Final = 300.0  # by then its agent has restarted, or another one has adopted the pod
PAUSE_MAX_S: Final = 15  # between two uploads to a store
EXIT_S: Final = 5  # before its time-out, a task stops repeating an upload


def leave(folder: Path, packed: Packed) -> Packed:
    """Leave a value for the agent, and return what it gets. Raises prime.Fail, OSError."""
    if packed.size > BYTES_MAX and (store := os.environ.get(STORE)):
        packed = _stored(packed, store)
    elif packed.size > VALUE_BYTES_MAX:
        cure = 'give the job a store, such as store="s3://bucket/team"'
        packed = packed.gone(f"it has {packed.size} bytes, and agents keep at most {VALUE_BYTES_MAX}; {cure}")
    if room := os.environ.get(VALUE_ROOM):
        _out_of_pod(folder / "out" / OUTPUTS_FILE, packed, int(room))
    else:
        save(folder / "out" / "value", packed)
    return packed


# -- stores ------------------------------------------------------------------------------------------------------------


def _check_url(url: str) -> None:
    """Raise ValueError or ImportError if no try could open a URL."""
    if "::" in url:  # a value must not choose file systems that interpret what they read
        raise ValueError("expected a URL without `::`")
    fsspec = import_module("fsspec")
    fsspec.get_filesystem_class(fsspec.core.split_protocol(url)[0])


def _open(url: str, mode: str) -> Any:
    _check_url(url)
    # A new client reads the credentials again, which may have expired.
    system, path = import_module("fsspec").core.url_to_fs(url, skip_instance_cache=mode == "wb")
    if mode == "wb" and url.partition("://")[0] in ("file", "local", "sftp", "ssh", url):  # these have folders
        system.makedirs(path.rpartition("/")[0], exist_ok=True)
    return system.open(path, mode)


def _stored(packed: Packed, store: str) -> Packed:
    """Write a value to a store, and return the reference to it."""
    url = f"{store.rstrip('/')}/{os.environ['PRIME_RUN_ID']}/{os.urandom(8).hex()}.prime"
    try:
        _check_url(url)
        digest = _written(packed, url)
    except ImportError as error:
        return packed.gone(f"its store needs a package ({error}); add fsspec and its driver to the job's packages")
    except Exception as error:  # each file system has its own
        return packed.gone(f"it cannot be written to its store: {type(error).__name__}: {error}"[:500])
    header = {**packed.header, "url": url, "size": packed.size, "hash": digest}
    return Packed(header, packed.tree if len(packed.tree) <= BYTES_MAX else b"")


def _written(packed: Packed, url: str) -> str:
    """Write a value to a URL, and return its hash. Raises the last error of the file system.

    The tries end after `UPLOAD_S`, or before the attempt's time-out, after which a retry would repeat the function.
    """
    until_s = time.monotonic() + UPLOAD_S
    end_s = float(os.environ.get(DEADLINE, "inf")) - EXIT_S
    result = _tried(packed, url)
    pause_s = 1
    while isinstance(result, Exception):
        if isinstance(result, ImportError) or time.monotonic() >= until_s or time.time() + pause_s >= end_s:
            raise result
        sys.stderr.write(f"warning: retrying the upload to the store: {type(result).__name__}: {result}\n")
        time.sleep(pause_s)
        result = _tried_until(packed, url, end_s) or result
        pause_s = min(2 * pause_s, PAUSE_MAX_S)
    return result


def _tried(packed: Packed, url: str) -> str | Exception:
    """Write a value once, and return its hash or the error."""
    from hashlib import sha256

    digest = sha256()
    try:
        with _open(url, "wb") as file:
            for piece in packed:
                digest.update(piece)
                file.write(piece)
    except Exception as error:  # each file system has its own
        return error
    return digest.hexdigest()


def _tried_until(packed: Packed, url: str, end_s: float) -> str | Exception | None:
    """Return `_tried`, or None at a Unix time. File systems have no common way to cancel, so a thread stays behind."""
    from threading import TIMEOUT_MAX, Thread

    results: list[str | Exception] = []
    thread = Thread(target=lambda: results.append(_tried(packed, url)), daemon=True)
    thread.start()
    thread.join(min(end_s - time.time(), TIMEOUT_MAX / 2))
    return results[0] if results else None


@contextmanager
def downloaded(header: dict[str, Any], folder: Path | None) -> Iterator[IO[bytes]]:
    """Yield a checked copy of a value in a store. Raises prime.Fail, and the errors of the file system."""
    import tempfile
    from hashlib import sha256

    url = header["url"]
    digest = sha256()
    cure = "run its producer again"
    with tempfile.TemporaryFile(dir=folder) as copy:
        try:
            with _open(url, "rb") as file:
                file.seek(header.get("offset", 0))
                for piece in pieces(file, header["size"]):
                    digest.update(piece)
                    copy.write(piece)
        except ImportError as error:
            cure = "add fsspec and its driver to the packages of this job"
            raise Fail(f"it is in {url}, which needs a package ({error}); {cure}") from None
        except FileNotFoundError:
            raise Fail(f"it is gone from its store, which has no {url}; {cure}") from None
        except EOFError:
            raise Fail(f"{url} is incomplete; {cure}") from None
        if not digest.hexdigest().startswith(header["hash"]):
            raise Fail(f"{url} has changed since it was written; {cure}")
        copy.seek(0)
        yield copy


# -- pods --------------------------------------------------------------------------------------------------------------


def _out_of_pod(message: Path, packed: Packed, room: int) -> None:
    """Return a value in the termination message of a pod if it fits into its `room`, else send it to the agent."""
    if (data := _message(packed, room)) is None:
        _upload(packed)
        # The agent prefers what it has received. Only one that has adopted the pod since reads this.
        data = Packed({"about": {"type": packed.header["about"]["type"]}, "gone": SENT}).head
    message.write_bytes(data)


def _message(packed: Packed, room: int) -> bytes | None:
    """Return a value as a text of at most `room` bytes. JSON goes without its description if that does not fit."""
    from base64 import b64encode

    if packed.size > room and packed.header.keys() == {"about", "tree"} and len(packed.tree) <= room:
        try:
            if len(data := encode(json.loads(packed.tree))) <= room:
                return data
        except ValueError:  # outputs have narrower limits than values
            pass
    if packed.size > room:
        return None
    data = BASE64 + b64encode(b"".join(packed)) if packed.parts else b"".join(packed)
    return data if len(data) <= room else None


def _upload(packed: Packed) -> None:
    """Send a value to the callback listener of the agent. Raises prime.Fail, or OSError if a retry may help."""
    from http.client import HTTPConnection, HTTPException
    from urllib.parse import urlsplit

    too_large = f"the return value has {packed.size} bytes, more than a pod can return by itself"
    if not (url := urlsplit(os.environ.get("OPTIMUS_HOST", ""))).netloc:
        raise Fail(f"{too_large}; start the agents with --kubernetes-callback-host")
    until_s = time.monotonic() + UPLOAD_S
    while True:
        connection = HTTPConnection(url.netloc, timeout=30)
        try:
            connection.request("PUT", f"{url.path}/value", iter(packed), {"Content-Length": str(packed.size)})
            response = connection.getresponse()
            if response.status < 300:
                return
            failure = f"HTTP {response.status} {response.reason}"
            until_s = until_s if response.status >= 500 else 0
        except (OSError, HTTPException) as error:
            failure = str(error)
        finally:
            connection.close()
        if time.monotonic() > until_s:
            cure = f"let pods reach {url.netloc}"
            raise OSError(f"{too_large}, and the pod cannot send it to its agent ({failure}); {cure}")
        time.sleep(2)


# -- items -------------------------------------------------------------------------------------------------------------


def pack_items(values: Sequence[Packed]) -> Packed:
    """Return a value whose data has each element as a value of its own, and whose tree lists the items."""
    from hashlib import sha256

    about = {"type": "items", "length": len(values)}
    items = []
    parts = list[Any]()
    sizes = []
    for position, packed in enumerate(values):
        digest = sha256()
        if "gone" in packed.header:
            return Packed({"about": about, "gone": packed.header["gone"]})
        for piece in packed:
            digest.update(piece)
        item = {"position": position, "label": "", "hash": digest.hexdigest()[:12]}
        room = min(LABEL_MAX, ITEMS_BYTES_MAX // len(values) - len(dumps(item)))
        items.append(item | {"label": _label(packed, room)})
        parts += [packed.head, packed.tree, *packed.parts]
        sizes.append(packed.size)
    return Packed({"about": about, "items": sizes}, dumps(items or [IDLE]), parts)


def _label(packed: Packed, room: int) -> str:
    """Return a short text for people by which an element is known. room: for its JSON."""
    from prime._encoding import as_text, shown

    tree = json.loads(packed.tree)
    text = " ".join(as_text(shown(tree) if packed.header.get("tagged") else tree)[: 4 * room].split())[:room]
    while len(dumps(text)) - len('""') > room:
        text = text[:-1]
    return text

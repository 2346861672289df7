"""The engine of the current context of Docker's own client, as rootless Docker and Docker Desktop set it."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import MutableMapping
from pathlib import Path
from typing import Final

DEFAULT_SOCKET: Final = Path("/var/run/docker.sock")


def adopt_context(environment: MutableMapping[str, str], *, only_without_default: bool = False) -> None:
    """Set DOCKER_HOST to the socket of the current context, so that executor and watchdog use one engine (P3).

    DOCKER_HOST wins if it is set. A context of another host is ignored: its containers could not mount our folders.

    only_without_default: leave an engine at the default socket in place, because it may have running attempts.
    """
    if environment.get("DOCKER_HOST") or (only_without_default and os.access(DEFAULT_SOCKET, os.W_OK)):
        return
    folder = Path(environment.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"))  # noqa: PTH111  never raises
    try:
        name = environment.get("DOCKER_CONTEXT") or json.loads((folder / "config.json").read_bytes())["currentContext"]
        meta = folder / "contexts" / "meta" / hashlib.sha256(name.encode()).hexdigest() / "meta.json"
        url = json.loads(meta.read_bytes())["Endpoints"]["docker"]["Host"]
    except OSError, ValueError, KeyError, TypeError, AttributeError:  # there is none, or it is the default one
        return
    if isinstance(url, str) and url.startswith("unix://"):
        environment["DOCKER_HOST"] = url

"""Folders of files, and their archives, for tests."""

from __future__ import annotations

import base64
import hashlib
import json
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from agent.jobspec.file_archive import MARK, pack


def write(root: Path, files: Mapping[str, str | bytes]) -> None:
    """Write files below a folder, by their paths."""
    for name, content in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)


def handmade(*members: list[object] | str, content: bytes = b"", level: int = 6) -> bytes:
    """An archive as another client may write it. A text stands for an empty file with that path."""
    listing = [[one, 0, False, hashlib.sha256().hexdigest()] if isinstance(one, str) else one for one in members]
    return MARK + zlib.compress(json.dumps(listing).encode() + b"\n" + content, level)


def sent(archives: Mapping[str, bytes]) -> dict[str, Any]:
    """The keys of a job in a request that name these archives by entry, and carry them."""
    digests = {entry: hashlib.sha256(data).hexdigest() for entry, data in archives.items()}
    encoded = {digests[entry]: base64.b64encode(data).decode() for entry, data in archives.items()}
    return {"files": digests, "archives": encoded}


def lib(files: Mapping[str, str]) -> dict[str, Any]:
    """The same for the entry `lib` with these files. The one called `tool` is executable."""
    return sent({"lib": pack({f"lib/{name}": text.encode() for name, text in files.items()}, {"lib/tool"})[0]})

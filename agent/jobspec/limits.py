"""The limits of Linux on what an attempt can get: arguments, environment and paths.

Sources: execve(2), "Limits on size of arguments and environment"; path_resolution(7) and limits.h.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from agent.jobspec.yaml_document import shorten

STRING_BYTES_MAX: Final = 32 * 4096 - 1
"""Of one argument, or of one `NAME=VALUE`. MAX_ARG_STRLEN also counts the terminating NUL."""
ENVIRONMENT_BYTES_MAX: Final = 1536 * 1024
"""Of all `NAME=VALUE` together. Arguments and environment share 2 MiB, a quarter of the usual stack."""
ASSET_BYTES_MAX: Final = 16 * 1024 * 1024
JOB_ASSETS_BYTES_MAX: Final = 64 * 1024 * 1024
ENTRIES_MAX: Final = 100  # of the key `files`
FILES_MAX: Final = 20_000  # in all entries of a job
FILES_BYTES_MAX: Final = JOB_ASSETS_BYTES_MAX  # of all entries of a job, unpacked
ARCHIVE_BYTES_MAX: Final = ASSET_BYTES_MAX  # of one entry, packed: it is one blob
REQUEST_FILES_MAX: Final = 200_000  # files and folders in the different archives of one request
REQUEST_FILES_BYTES_MAX: Final = 512 * 1024 * 1024
PATH_BYTES_MAX: Final = 1024
"""Of an asset's path. The limit of a whole path is 4096, including the folders of the attempt above it."""
NAME_BYTES_MAX: Final = 255
RESERVED: Final = (".env", ".secret")
"""The files that every attempt has beside its assets."""
_UNPRINTABLE: Final = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")


def argument_problem(text: str, name: str = "") -> str | None:
    """Return why a text cannot be an argument of a program, or the value of its variable `name`; None = it can."""
    if "\0" in text:
        return "a NUL character cannot be handed to a program; leave it out"
    size = len(f"{name}={text}".encode(errors="replace")) if name else len(text.encode(errors="replace"))
    if size > STRING_BYTES_MAX:
        return f"has {size} bytes, and a program accepts at most {STRING_BYTES_MAX} at a time; use an asset"
    return None


def leaves_folder(path: str) -> bool:
    """Return whether a relative path leaves its folder, or names nothing in it."""
    parts = _parts(path)
    return path.startswith("/") or ".." in parts or not parts or "\0" in path


def asset_problems(paths: Collection[str], noun: str = "asset") -> Iterator[str]:
    """Yield a message for each reason why these assets cannot be together in an attempt's folder."""
    files: dict[tuple[str, ...], str] = {}
    for path in sorted(paths):
        message = _path_problem(path)
        if message is not None:
            yield f"the {noun} {shorten(path)} {message}"
            continue
        parts = _parts(path)
        if parts in files:
            yield f"the {noun}s {shorten(files[parts])} and {shorten(path)} are the same file; keep one"
        files[parts] = path
    for parts, path in files.items():
        for length in range(1, len(parts)):
            if (above := files.get(parts[:length])) is not None:
                yield f"the {noun} {shorten(path)} needs a folder where {shorten(above)} is a file; rename one"


def _path_problem(path: str) -> str | None:
    parts = _parts(path)
    if leaves_folder(path):
        return "points outside its folder; use a relative path without '..'"
    if parts[0] in RESERVED:
        return f"uses a reserved file name ({', '.join(RESERVED)}); rename it"
    return name_problem(path)


def name_problem(path: str) -> str | None:
    """Return why a path is too long or cannot be shown, None if it is valid."""
    if _UNPRINTABLE.search(path):
        return "has an unprintable character in its name, such as a newline; rename it"
    if len(path.encode()) > PATH_BYTES_MAX:
        return f"has a path of {len(path.encode())} bytes; the limit is {PATH_BYTES_MAX}"
    longest = max(map(len, path.encode().split(b"/")))
    if longest > NAME_BYTES_MAX:
        return f"has a name of {longest} bytes; the limit per path component is {NAME_BYTES_MAX}"
    return None


def _parts(path: str) -> tuple[str, ...]:
    return tuple(part for part in path.split("/") if part not in ("", "."))


def size_problems(sizes: Mapping[str, int]) -> Iterator[str]:
    """Yield a message for each asset, and for all together, that is too large to be applied. sizes: {path: bytes}."""
    for path, size in sizes.items():
        if size > ASSET_BYTES_MAX:
            yield f"asset {path} is {size} bytes, above the limit of {ASSET_BYTES_MAX >> 20} MiB"
    total = sum(sizes.values())
    if total > JOB_ASSETS_BYTES_MAX:
        yield f"the job's assets total {total} bytes, above the limit of {JOB_ASSETS_BYTES_MAX >> 20} MiB"

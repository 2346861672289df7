"""Secrets whose values are outside prime: in files, environment variables and the outputs of commands.

`config/secret_sources.py` has the file that names them. Their names are known at once. A value is read when a text
needs it, so a command that fails or hangs delays only the attempts that use its secret.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from agent.config.secret_sources import COMMAND, FILE, SecretSource, Sources, read_sources, sources_of
from agent.errors import ConfigError
from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX
from agent.util.text import file_text

log = logging.getLogger(__name__)

TIMEOUT_S: Final = 30.0
KEEP_S: Final = 60.0  # a value is used for this long
SPARE_BYTES: Final = 8  # for the line end and the byte order mark of a value, and to notice that it is too long
ERROR_BYTES: Final = 500  # of what a failed command has printed


@dataclass(frozen=True, slots=True)
class ExternalSecret:
    """A secret with a source. value: None = it was not read yet. error: why it cannot be read."""

    name: str
    source: SecretSource
    value: str | None = field(default=None, repr=False)
    error: str = ""


class SourceError(Exception):
    """A source has no value.

    details: what the operator may see in addition, such as the error output of a command. It may quote a secret.
    """

    def __init__(self, message: str, details: str = "") -> None:
        super().__init__(message)
        self.details = details


class ExternalSecrets:
    """The external secrets of an agent. A changed file is used at once; an invalid one is logged and ignored."""

    def __init__(self, path: Path | None = None) -> None:
        """path: the file with the sources; None: there are no external secrets."""
        self.path = path
        self._sources: Sources = {}
        self._version: object = None
        self._left_out: dict[str, list[str]] = {}  # by scope, as last logged
        self._values: dict[SecretSource, str] = {}
        self._reads: dict[SecretSource, asyncio.Task[str]] = {}

    def of(self, project: str, namespace: str) -> Mapping[str, ExternalSecret]:
        """Return the secrets of a namespace by name. namespace "" = those of the whole project."""
        scope = f"{project}/{namespace}" if namespace else project
        found = self._sources_of(self._current(), scope)
        return {name: ExternalSecret(name, source, self._values.get(source)) for name, source in found.items()}

    def listed(self, project: str) -> list[tuple[str, str, str]]:
        """Return (namespace, name, kind of its source) of each secret of a project. An empty namespace means all."""
        sources = self._current()
        scopes = [scope for scope in sorted(sources) if scope.partition("/")[0] == project]
        return [
            (scope.partition("/")[2], name, source.kind)
            for scope in scopes
            for name, source in sorted(self._sources_of(sources, scope).items())
        ]

    def _sources_of(self, sources: Sources, scope: str) -> dict[str, SecretSource]:
        """Return the sources of a scope by name. What its directory leaves out is logged once."""
        found, left_out = sources_of(sources, scope)
        logged = set(self._left_out.pop(scope, ()))
        for message in left_out:
            if message not in logged:
                log.warning("a directory of secrets has a problem", extra={"scope": scope, "error": message})
        if left_out:
            self._left_out[scope] = left_out
        return found

    def _current(self) -> Sources:
        if self.path is None:
            return {}
        version = _version(self.path)
        if version != self._version:
            self._version = version
            try:
                self._sources = read_sources(self.path)
            except ConfigError as error:
                log.warning(
                    "the sources of secrets have errors; the previous ones are used", extra={"error": str(error)}
                )
        return self._sources

    async def read(self, secret: ExternalSecret) -> ExternalSecret:
        """Return a secret with its value, or with the reason why it has none. Raises only CancelledError."""
        source = secret.source
        if source in self._values:
            return replace(secret, value=self._values[source])
        if source not in self._reads:
            self._reads[source] = asyncio.create_task(read_source(source))
            self._reads[source].add_done_callback(lambda read: self._keep(source, read))
        try:
            return replace(secret, value=await asyncio.shield(self._reads[source]))
        except SourceError as error:
            extra = {"secret": secret.name, "error": str(error), "details": error.details}
            log.warning("a secret cannot be read", extra=extra)
            return replace(secret, error=f"the secret {secret.name} cannot be read: {error}")

    def _keep(self, source: SecretSource, read: asyncio.Task[str]) -> None:
        """Keep a value for a while, and an error not at all."""
        del self._reads[source]
        if not read.cancelled() and read.exception() is None:
            self._values[source] = read.result()
            read.get_loop().call_later(KEEP_S, self._values.pop, source)

    async def close(self) -> None:
        """End running commands."""
        running = list(self._reads.values())
        for read in running:
            read.cancel()
        await asyncio.gather(*running, return_exceptions=True)


def _version(path: Path) -> object:
    """Return what changes with a file."""
    try:
        status = path.stat()
    except OSError as error:
        return error.errno
    return status.st_ino, status.st_size, status.st_mtime_ns


async def read_source(source: SecretSource) -> str:
    """Return the value of a source. Raises SourceError."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            text = file_text(await _content(source))
    except TimeoutError:
        reason = f"no result within {TIMEOUT_S:g} s"
    except OSError as error:
        reason = error.strerror or type(error).__name__
    except UnicodeDecodeError:
        reason = "expected UTF-8"
    else:
        if text and "\0" not in text and len(text.encode()) <= SECRET_BYTES_MAX:
            return text
        reason = f"expected at most {SECRET_BYTES_MAX} bytes without NUL characters" if text else "the value is empty"
    raise SourceError(f"{_shown(source)}: {reason}")


async def _content(source: SecretSource) -> bytes:
    if source.kind == COMMAND:
        return await _output(source.place)
    if source.kind == FILE:
        return await asyncio.to_thread(_start_of_file, Path(source.place[0]))
    return os.environb.get(os.fsencode(source.place[0]), b"")


async def failures(path: Path) -> list[tuple[str, str]]:
    """Read all sources of a file at the same time. Return (place in the file, reason) of each that has no value.

    A reason leaves out the error output of a command, which may quote a secret. Raises ConfigError.
    """
    sources = read_sources(path)
    found = [(f"{scope}: {name}", one) for scope in sources for name, one in sources_of(sources, scope)[0].items()]
    results = await asyncio.gather(*(read_source(source) for _place, source in found), return_exceptions=True)
    return [
        (place, f"{result}; run the command to see its error output" if result.details else str(result))
        for (place, _source), result in zip(found, results, strict=True)
        if isinstance(result, SourceError)
    ]


def _shown(source: SecretSource) -> str:
    """Return a source as users may see it: without the arguments of a command."""
    kind = source.kind if source.kind in (COMMAND, FILE) else "variable"
    return f"{kind} {source.place[0]}"


def _start_of_file(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(SECRET_BYTES_MAX + SPARE_BYTES)


class _Output(asyncio.SubprocessProtocol):
    """The start of what a command prints, and the end of its error output. ended: it and its pipes are closed."""

    def __init__(self) -> None:
        self.text = self.errors = b""
        self.ended = asyncio.Event()

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd == 1:
            self.text = (self.text + data)[: SECRET_BYTES_MAX + SPARE_BYTES]
        else:
            self.errors = (self.errors + data)[-ERROR_BYTES:]

    def connection_lost(self, _error: Exception | None) -> None:
        self.ended.set()


async def _output(command: tuple[str, ...]) -> bytes:
    """Return what a command prints. Raises SourceError, OSError. When cancelled, end it with all its children."""
    loop = asyncio.get_running_loop()
    process, output = await loop.subprocess_exec(
        _Output, *command, stdin=asyncio.subprocess.DEVNULL, start_new_session=True
    )
    try:
        await output.ended.wait()
    finally:
        process.close()
        if not output.ended.is_set():
            with suppress(ProcessLookupError, PermissionError):  # macOS: the group has only zombies
                os.killpg(process.get_pid(), signal.SIGKILL)
            await output.ended.wait()
    if code := process.get_returncode():
        raise SourceError(f"command {command[0]}: exit code {code}", output.errors.decode(errors="replace").strip())
    return output.text

"""The comparison of two versions of a job. Applies, plans, diffs and repairs all use it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePosixPath
from posixpath import normpath
from typing import Final, NamedTuple

from agent.jobspec.file_archive import Listing, changed_files
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.python_calls import Kind, is_dag, step_kind
from agent.service.context import Context, JobFile
from agent.service.file_archives import FileArchives
from agent.service.jobs.code.fingerprints import Fingerprint, Fingerprinter, Part, changed_parts
from agent.service.jobs.code.python_modules import ModuleParser
from agent.service.jobs.code.sources import PARSED_BYTES_MAX, PARSED_SUFFIXES, FileSet, Source, Sources
from agent.service.jobs.code.versions import Version, may_name_variables
from agent.service.jobs.code.work import Edits, changed_assets, changed_functions
from agent.service.jobs.dag_descriptions import decoded_description
from agent.store.blobs import name_of
from agent.util.recent import Recent
from prime._dag_contract import DAG_FILE

KEPT_BYTES_MAX: Final = 16 * 1024 * 1024  # of the sources whose syntax trees one comparison remembers (P12)
_FILE_BYTES: Final = 100  # what a file counts besides its content


class Difference(NamedTuple):
    """How the code of two versions differs.

    Attributes:
        before, after: the hashes of both.
        parts: those that differ.
    """

    before: bytes
    after: bytes
    parts: list[Part]


class CodeComparison:
    """Compares versions of jobs, for one request. Each file is read and parsed once. Its methods raise BlobError."""

    def __init__(
        self,
        context: Context,
        archives: FileArchives,
        sent: Sequence[JobFile] = (),
        received: Mapping[str, Listing] | None = None,
    ) -> None:
        """sent, received: the jobs of a request and the listings of their archives, if these may not be stored."""
        self._context = context
        self._archives = archives
        self._received = received or {}
        self._sent_archives = {digest: data for file in sent for digest, data in file.archives.items()}
        self._sent_assets = {name_of(data): data for file in sent for data in file.assets.values()}
        self._of_assets = Recent[tuple[str, str], Source](KEPT_BYTES_MAX)
        self._forget()

    def _forget(self) -> None:
        self._parser = ModuleParser()
        self._of_members: dict[tuple[str, str], Source] = {}  # by path and hash, so that versions share equal files
        self._of_archives: dict[frozenset[str], FileSet] = {}
        self._fingerprinters = Recent[object, Fingerprinter](KEPT_BYTES_MAX)
        self._kept_bytes = 0

    def _make_room(self, *versions: Version) -> None:
        """Forget all archives if too many are kept, unless they are those of the next comparison.

        The jobs of a large folder thus read and parse it once, whatever its size is.
        """
        has_all = all(_archives_of(version) in self._of_archives for version in versions if version.files)
        if self._kept_bytes > KEPT_BYTES_MAX and not has_all:
            self._forget()

    # -- code ----------------------------------------------------------------------------------------------------------

    async def difference(self, old: Version, new: Version) -> Difference | None:
        """Return how the code of a job differs between two versions, or None if it is the same."""
        if await self._is_written_alike(old, new):
            return None
        self._make_room(old, new)
        find_before = await self._finder(old)
        find_after = await self._finder(new)

        def compare() -> Difference | None:
            before = find_before()
            after = find_after()
            if before.digest == after.digest or before.legacy_digest == after.legacy_digest:
                return None
            return Difference(before.digest, after.digest, changed_parts(before, after))

        return await asyncio.to_thread(compare)

    async def fingerprint(self, version: Version) -> Fingerprint:
        """Return the code of a version."""
        self._make_room(version)
        return await asyncio.to_thread(await self._finder(version))

    async def legacy_digests(self, version: Version) -> tuple[bytes, ...]:
        """Return the hashes under which earlier releases may have recorded the code of a version."""
        with_edition = await self.fingerprint(replace(version, edition="2027"))
        return (await self.fingerprint(version)).legacy_digest, with_edition.digest

    async def _finder(self, version: Version) -> Callable[[], Fingerprint]:
        """Read the files of a version, and return a function that finds its code. That function blocks."""
        fingerprinter = await self._fingerprinter(version)
        description = fingerprinter.sources.files.get(DAG_FILE) if is_dag(version.job) else None

        def find() -> Fingerprint:
            dag = None if description is None else decoded_description(description.content or b"")
            return fingerprinter.of(version, dag)

        return find

    async def _is_written_alike(self, old: Version, new: Version) -> bool:
        """Return whether two versions have the same code, as far as that shows without parsing a file."""
        if old.as_written != new.as_written:
            return False
        if old.variables == new.variables:
            return True
        templates = [text for _path, spec in written_instances(new.job) for text in new.templates(spec)]
        templates += [(await self._asset(path, digest)).text for path, digest in new.assets.items()]
        return not any(map(may_name_variables, templates))

    # -- the work that a repair may keep -------------------------------------------------------------------------------

    async def edits(self, old: Version, new: Version) -> Edits:
        """Return the files that differ, and the functions of steps that a repair must run again."""
        paths = await self._changed_paths(old, new)
        kinds = [step_kind(task.config) for task in tasks_of(new.job).values()]
        functions = {kind.function for kind in kinds if kind.kind is Kind.FUNCTION}
        if not paths or not functions:
            return Edits(paths)
        before = await self._packed(old)
        after = await self._packed(new)
        return Edits(paths, await asyncio.to_thread(changed_functions, functions, before, after, paths))

    async def _changed_paths(self, old: Version, new: Version) -> set[str]:
        """Return the assets and files that differ, and the folders that contain them."""
        before = set(old.files.values())
        after = set(new.files.values())
        removed = [await self._listing(digest) for digest in before - after]
        added = [await self._listing(digest) for digest in after - before]
        paths = {change.path for change in await asyncio.to_thread(changed_files, removed, added)}
        paths.update(normpath(path) for path in changed_assets(old, new))
        folders = {str(folder) for path in paths for folder in PurePosixPath(path).parents[:-1]}  # without "."
        return paths | folders

    # -- files ---------------------------------------------------------------------------------------------------------

    async def texts(self, version: Version, paths: Collection[str]) -> dict[str, str]:
        """Return the texts of these paths in a version. A binary or large file gets a one-line description."""
        contents: dict[str, bytes] = {}
        texts: dict[str, str] = {}
        for digest in version.files.values():
            members = [one for path, one in (await self._listing(digest)).files.items() if path in paths]
            texts |= {one.path: _no_text(one.size, one.digest) for one in members}
            small = {one.path for one in members if one.size <= PARSED_BYTES_MAX}
            contents |= await self._archives.contents([digest], small, self._sent_archives)
        for path, digest in version.assets.items():
            if normpath(path) in paths:
                content = contents[normpath(path)] = await self._context.load(digest)
                texts[normpath(path)] = _no_text(len(content), digest)
        for path, content in contents.items():
            with suppress(UnicodeDecodeError):
                texts[path] = content.decode()
        return texts

    async def _fingerprinter(self, version: Version) -> Fingerprinter:
        key = frozenset(version.assets.items()), _archives_of(version)
        if known := self._fingerprinters.get(key):
            return known
        assets = [await self._asset(path, digest) for path, digest in version.assets.items()]
        sources = Sources(await self._packed(version), FileSet(assets))
        weight = _FILE_BYTES * len(sources.files) + _bytes_of(assets)
        return self._fingerprinters.put(key, Fingerprinter(sources, self._parser), weight)

    async def _asset(self, path: str, digest: str) -> Source:
        if known := self._of_assets.get((path, digest)):
            return known
        content = self._sent_assets.get(digest)
        if content is None:
            content = await self._context.load(digest)
        source = Source(normpath(path), digest, content, is_template=True)
        return self._of_assets.put((path, digest), source, _FILE_BYTES + len(content))

    async def _packed(self, version: Version) -> FileSet:
        """Return the files in the archives of a version."""
        key = _archives_of(version)
        if key not in self._of_archives:
            files: list[Source] = []
            for digest in version.files.values():
                files += await self._unpack(digest)
            self._kept_bytes += _FILE_BYTES * len(files)
            self._of_archives[key] = FileSet(files)
        return self._of_archives[key]

    async def _unpack(self, digest: str) -> list[Source]:
        """Return the files of an archive. It reads only those that no other archive has had."""
        members = (await self._listing(digest)).files.values()
        new = [one for one in members if (one.path, one.digest) not in self._of_members]
        small = (one.path for one in new if one.size <= PARSED_BYTES_MAX)
        parsed = {path for path in small if path.lower().endswith(PARSED_SUFFIXES)}
        contents = await self._archives.contents([digest], parsed, self._sent_archives)
        self._kept_bytes += sum(map(len, contents.values()))
        for one in new:
            source = Source(one.path, one.digest, contents.get(one.path), is_template=False)
            self._of_members[one.path, one.digest] = source
        return [self._of_members[one.path, one.digest] for one in members]

    async def _listing(self, digest: str) -> Listing:
        return self._received.get(digest) or await self._archives.listing(digest)


def _archives_of(version: Version) -> frozenset[str]:
    return frozenset(version.files.values())


def _bytes_of(files: Sequence[Source]) -> int:
    return sum(len(file.content or b"") for file in files)


def _no_text(size: int, digest: str) -> str:
    return f"(binary or too large: {size} bytes, {digest[:8]})"

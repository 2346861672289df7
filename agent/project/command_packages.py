"""The archive for a shell command's `requirements`, and its problems. `jobspec/requirements.py` has its layout."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from posixpath import dirname, join
from typing import TYPE_CHECKING, Final, NamedTuple

from agent.jobspec.errors import ArchiveError, Problem
from agent.jobspec.package_assets import REQUIREMENTS_FOLDER
from agent.project.children import ChildFailed
from agent.project.function_packages import PackageFinder, Packages
from agent.project.sent_files import Packed, Packer

if TYPE_CHECKING:
    from agent.jobspec.files.job import ParsedJob

_PYTHON_VERSION: Final = ".python-version"  # a task warns if it runs another version


class _Requirements(NamedTuple):
    """The archive of a requirements file, or why it has none.

    sources: the project's files and folders that decide the result. Some may not exist.
    """

    archive: Packed | str
    sources: Collection[str]


class JobPacker(Packer):
    """A packer that also knows the entries of `requirements`."""

    def __init__(self, root: Path, project_file: str) -> None:
        super().__init__(root, project_file)
        self._requirements: dict[str, _Requirements] = {}

    def pack_entry(self, job: str, entry: str) -> Packed | str:
        """Return the archive of an entry, or why it has none."""
        requirements = self._requirements_of(entry)
        return super().pack_entry(job, entry) if requirements is None else requirements.archive

    def paths(self, job: str, entries: Iterable[str]) -> Iterator[Path]:
        """Yield the paths whose change can change these entries. Requirements files are read for that."""
        for entry in entries:
            requirements = self._requirements_of(entry)
            yield from super().paths(job, [entry] if requirements is None else requirements.sources)

    def _requirements_of(self, entry: str) -> _Requirements | None:
        """Return the result for an entry of `requirements`, and None for an entry of `files`."""
        if entry not in self._requirements and entry.startswith(f"{REQUIREMENTS_FOLDER}/"):
            self._requirements[entry] = self._collect(entry)
        return self._requirements.get(entry)

    def _collect(self, entry: str) -> _Requirements:
        """Read and pack everything that the installation of an entry's requirements file needs. Raises nothing."""
        from agent.jobspec.requirements import requirements_in

        path = requirements_in(entry)
        version_file = join(dirname(path), _PYTHON_VERSION)
        finder = PackageFinder(self._root, self)
        try:
            packages = finder.of_command(path)
            files = [] if packages.are_assets else list(packages.texts)
            files += [version_file] if self.has_files("", version_file) else []
            archive: Packed | str = _archive(entry, packages, map(self._checked, files))
        except (ChildFailed, ArchiveError, OSError) as error:
            archive = str(error)
        return _Requirements(archive, [*finder.consulted, version_file])

    def _checked(self, file: str) -> Packed:
        """Return the archive of one file. Raises ArchiveError if `files` would reject it, as for a password."""
        result = super().pack_entry("", file)
        if isinstance(result, str):
            raise ArchiveError(result)
        return result


def _archive(folder: str, packages: Packages, files: Iterable[Packed]) -> Packed:
    """Return one archive with these files, the local packages and any generated pins below a folder."""
    from agent.jobspec.file_archive import Unpacker, pack

    contents = {name: text.encode() for name, text in packages.texts.items() if packages.are_assets}
    executable = set()
    for archive in (*files, *packages.local.values()):
        contents |= Unpacker.of(archive.data).files(lambda _path: True)
        executable |= {name for name, member in archive.listing.files.items() if member.executable}
    contents |= {name: text.encode() for name, text in packages.edited.items()}
    placed = {f"{folder}/{name}": content for name, content in contents.items()}
    data, listing = pack(placed, {f"{folder}/{name}" for name in executable})
    return Packed(hashlib.sha256(data).hexdigest(), data, listing)


def unpackable_requirements(packer: Packer, file: str, parsed: ParsedJob) -> list[Problem]:
    """Return an error for each of a job's `requirements` that cannot be uploaded. file: the job's file."""
    from agent.jobspec.requirements import requirements_keys

    keys = requirements_keys(parsed.draft) if parsed.draft is not None else {}
    results = {key: packer.pack_entry(file, entry) for entry, key in keys.items()}
    return [Problem(*parsed.positions[key], key, result) for key, result in results.items() if isinstance(result, str)]

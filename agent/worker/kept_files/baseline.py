"""What a task's working directory contained when it started."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property

from agent.file_store.manifest import Entry, Kind
from agent.jobspec.file_archive import Member
from agent.jobspec.keep import parents
from agent.worker.folder_changes import FileState, Folder, Listing


@dataclass(frozen=True)
class Baseline:
    """A folder, with the kept files laid over the deployed ones.

    Attributes:
        written: its listing without the kept files.
        deployed: the job's `files`.
        assets: the other files that prime has created there. They are never kept, and no kept file replaces them.
    """

    folder: Folder
    written: Listing
    deployed: Mapping[str, Member]
    kept: Mapping[str, Entry]
    assets: Collection[str] = ()

    @cached_property
    def deleted(self) -> set[str]:
        """The paths that an earlier task has deleted, and that no deploy has changed since."""
        return {
            path
            for path, entry in self.kept.items()
            if entry.kind is Kind.DELETED and entry.content == self.deployed_digest(path)
        }

    @cached_property
    def present(self) -> dict[str, Entry]:
        """The kept files, folders and links."""
        return {path: entry for path, entry in self.kept.items() if entry.kind is not Kind.DELETED}

    @cached_property
    def listing(self) -> Listing:
        """The listing that the task started with."""
        if not self.kept:
            return self.written
        found = {path: state for path, state in self.written.items() if path not in self.deleted}
        for path, entry in self.present.items():
            found |= dict.fromkeys(parents(path))
            found[path] = FileState(entry.size, entry.modified_ns, 0) if entry.kind is Kind.FILE else None
        return found

    @cached_property
    def originals(self) -> Mapping[str, Member]:
        """The deployed and kept files that the task started with, except those in a `.git`, which a query rewrites."""
        if not self.kept:
            return self.deployed
        replaced = self.deleted | self.present.keys()
        found = {path: member for path, member in self.deployed.items() if path not in replaced}
        for path, entry in self.present.items():
            if entry.kind is Kind.FILE and ".git" not in path.split("/"):
                found[path] = Member(path=path, size=entry.size, digest=entry.content, executable=False)
        return found

    def deployed_digest(self, path: str) -> str:
        """Return the SHA-256 of a deployed file, or "" if there is none at this path."""
        return self.deployed[path].digest if path in self.deployed else ""

"""A copy in memory of the installed files that an agent reads after its start.

pip removes the files of a running agent, and then writes those of another release. With this copy the agent stays one
release until it is restarted.
"""

from __future__ import annotations

import contextlib
import sys
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType
from typing import Final

from agent.migrations import released
from agent.migrations.released.encoding import released_fields
from agent.plugins import requirements_programs, shipped_texts
from agent.service.jobs.newer_keys import released_keys
from executors.local import programs

PACKAGES: Final = ("agent", "consensus", "executors", "prime", "transport")


def keep_in_memory() -> None:
    """Read the modules that are not imported yet, the programs, the plugins and what earlier releases had.

    Raises OSError.
    """
    modules = (module for package in PACKAGES for module in programs.modules_of(package))
    sys.meta_path.insert(0, _Finder({name: _Source(name, path) for name, path in modules if name not in sys.modules}))
    programs.archive()
    shipped_texts()
    requirements_programs()
    released.archives()
    for level in released.LEVELS:
        released_fields(level)
    released_keys()


class _Source(SourceFileLoader):
    """The loader of one module, with the content that its file had."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._source = self.get_data(path)

    def is_installed(self) -> bool:
        """Return whether the file still has that content."""
        with contextlib.suppress(OSError):
            return self.get_data(self.path) == self._source
        return False

    def get_code(self, fullname: str) -> CodeType:  # noqa: ARG002  it has one module
        """Compile that content."""
        return compile(self._source, self.path, "exec", dont_inherit=True)


class _Finder:
    """The finder of modules whose files have changed. Python imports the others as usual, from their compiled form."""

    def __init__(self, sources: dict[str, _Source]) -> None:
        self._sources = sources

    def find_spec(self, name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        """See `importlib.abc.MetaPathFinder`."""
        source = self._sources.get(name)
        if source is None or source.is_installed():
            return None
        return spec_from_file_location(name, source.path, loader=source)  # type: ignore[arg-type]  # wants load_module

"""Reads the settings in a job's config files, because they often name its data folders."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from typing import Final

from agent.jobspec.checks.script_reads import SCRIPT_BYTES_MAX
from agent.jobspec.file_archive import Unpacker
from agent.project.checks.script_paths.shell import add_shell_paths
from agent.project.checks.script_paths.uses import PathUses, Use

_CONFIG_SUFFIXES: Final = (".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".conf")
_SETTING: Final = re.compile(r"""(?m)(?:^|[{,])[ \t]*["']?(\w+)["']?[ \t]*[:=][ \t]*["']?([^\s"',{}\[]+)""")
_FILES_MAX: Final = 8  # of one archive


def settings_read_by(uses: PathUses, archives: Iterable[bytes]) -> dict[str, str]:
    """Return the settings in the files that scripts read or source, except for names that have several values."""
    sourced = uses.patterns[Use.SOURCES]
    configs = {pattern for pattern in uses.patterns[Use.READS] if pattern.endswith(_CONFIG_SUFFIXES)} - sourced
    pairs: set[tuple[str, str]] = set()
    for archive in archives:
        for text in _texts(archive, sourced):
            pairs.update(add_shell_paths(PathUses(), text, {}).items())
        for text in _texts(archive, configs):
            pairs.update(_SETTING.findall(text))
    settings = dict(pairs)
    ambiguous = {name for name, value in pairs if settings[name] != value}
    return {name: value for name, value in settings.items() if name not in ambiguous}


def _texts(archive: bytes, patterns: set[str]) -> Iterator[str]:
    """Yield the content of the small files that match a pattern, in any folder of an archive."""
    if not patterns:
        return
    unpacker = Unpacker.of(archive)
    small = (path for path, member in unpacker.listing.files.items() if member.size <= SCRIPT_BYTES_MAX)
    wanted = [path for path in small if any(fnmatchcase(f"/{path}", f"*/{pattern}") for pattern in patterns)]
    if 0 < len(wanted) <= _FILES_MAX:  # more files than that are data
        yield from (data.decode(errors="replace") for _path, data in unpacker.files(wanted.__contains__))

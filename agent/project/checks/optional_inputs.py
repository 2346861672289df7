"""Finds the files that scripts look for, and silently do without if they are missing.

A script that opens a missing file fails, and needs no warning. One that loops over `data/*.csv` succeeds with no data.
"""

from __future__ import annotations

import posixpath
import re
from functools import lru_cache
from typing import Final

_PATH: Final = r"(?P<path>(?:\./)?[\w.*][\w.*/-]{0,200})"
_QUOTED: Final = rf"""\(\s*["']{_PATH}["']"""
_LOOKS_FOR: Final = (
    re.compile(rf"(?<![\w.])(?:(?:glob\.)?i?glob|os\.walk|(?:os\.)?path\.(?:exists|isfile|isdir)){_QUOTED}\s*[,)]"),
    re.compile(rf"\.read(?=\(\S{{1,200}}\.(?:ini|cfg|conf)\b){_QUOTED}\s*[,)]"),  # configparser
    re.compile(rf"\bPath{_QUOTED}\)\.(?:exists|is_file|is_dir|r?glob)\("),
    re.compile(rf"""(?:\[|\btest) +-[defrs] +"?{_PATH}"?(?![^\s;])"""),
    re.compile(rf"""(?m)(?:^|[;&|]|[$<]\()[ \t]*find +"?{_PATH}"? +-(?:i?name|type|maxdepth)\b"""),
    re.compile(rf"\bfor +\w+ +in +(?=\S*\*){_PATH}(?![^\s;])"),
)
_READS: Final = (
    re.compile(rf"""\b(?:open|read_csv){_QUOTED}(?:, *["']rb?["'])?\)"""),
    re.compile(rf"(?:(?<!\S)\.|\bsource|\bcat|(?<!<)<) +{_PATH}"),
)
_CHANGES_FOLDER: Final = re.compile(r"\b(?:chdir|cd|pushd|root_dir|cwd)\b")
_COMMENT: Final = re.compile(r"(?<!\S)#.*")


@lru_cache(maxsize=16)  # many jobs share their scripts
def optional_inputs(scripts: str) -> tuple[str, ...]:
    """Return the relative paths and patterns that a job's scripts look for, unless the scripts may create them."""
    code = _COMMENT.sub("", scripts)
    if _CHANGES_FOLDER.search(code):
        return ()
    paths = [posixpath.normpath(found["path"]) for pattern in _LOOKS_FOR for found in pattern.finditer(code)]
    other_code = code
    for pattern in (*_LOOKS_FOR, *_READS):
        other_code = pattern.sub(" ", other_code)
    return tuple(path for path in dict.fromkeys(paths) if _is_input(path, other_code))


def _is_input(path: str, other_code: str) -> bool:
    """Return whether a path starts with a fixed name in the project, which the code that may write does not use."""
    name = path.partition("/")[0]
    if "*" in name or name in (".", ".."):
        return False
    return not re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", other_code)

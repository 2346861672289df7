"""The reader of the `artifacts` key, which a job and each of its instances can have."""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec import UNSET

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import Scalar, shorten
from prime._path_patterns import NAMED_CLASS

KEY: Final = "artifacts"
PATTERNS_MAX: Final = 100
CHARACTERS_MAX: Final = 255
_RELATIVE: Final = "write a path relative to the task's working directory or $JOB_DIR/out, such as report.html"
_MISTAKES: Final = (  # a pattern that would never match what its author means: what it is, and the hint
    (r"^[/~]", "is an absolute path", _RELATIVE),
    (r"(^|/)\.\.(/|$)", "contains '..'", _RELATIVE),
    (r"\{\{|\$[{A-Za-z_]", "contains a template or a variable", "use * for the part of the name that varies"),
    (r"^!", "is an exclusion, which is not supported", "list only the files to keep"),
    (r"\{.*,.*\}", "uses braces, which are not expanded", "write one pattern for each alternative"),
    (r"\\", "contains a backslash", "separate folders with /, and match a special character with brackets, as in [*]"),
    (r"[^/]\*\*|\*\*[^/]", "has ** inside a name", "to search all subfolders, write **/*.log"),
    (NAMED_CLASS.pattern, "uses a class such as [:digit:], which is not supported", "list the characters, as in [0-9]"),
    (r"[\x00-\x1f\x7f]", "contains a control character", "write each pattern as its own list item"),
    (r"^(\.?/)*\.?$", "names no file", 'to keep every new file, write "**"'),
)


def read_artifacts(reader: Reader) -> dict[str, Any]:
    """Read `artifacts` as spec fields. The patterns are valid and in their normal form."""
    written = reader.strings(KEY)
    if len(written) > PATTERNS_MAX:
        message = f"found {len(written)} patterns, but at most {PATTERNS_MAX} are allowed"
        reader.problem(KEY, message, hint="use wildcards, or name a folder")
        return {}
    patterns = []
    for pattern in written:
        if problem := _problem(pattern):
            reader.problem(KEY, f"{shorten(pattern)} {problem[0]}", hint=problem[1])
        else:
            patterns.append("/".join(part for part in pattern.split("/") if part not in ("", ".")))
    if not patterns:
        return {}
    files = {node.position.file.rpartition("/")[2] for node in reader.nodes(KEY) if isinstance(node, Scalar)}
    return {KEY: tuple(dict.fromkeys(patterns)), "inherits_artifacts": files == {"this.yaml"} or UNSET}


def is_valid(pattern: str) -> bool:
    """Return whether `artifacts` accepts a pattern."""
    return _problem(pattern) is None


def _problem(pattern: str) -> tuple[str, str] | None:
    """Return what is wrong with a pattern, and a hint."""
    if len(pattern) > CHARACTERS_MAX:
        return f"is longer than {CHARACTERS_MAX} characters", "use a wildcard"
    return next(((what, hint) for mistake, what, hint in _MISTAKES if re.search(mistake, pattern)), None)

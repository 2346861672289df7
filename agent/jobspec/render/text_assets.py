"""Scripts, queries and templates as Windows and old editors save them: byte order marks, CRLF or CR line ends, UTF-16.

A shell takes a byte order mark and CR for parts of its commands. A warehouse refuses a query that begins with a mark.
If the lines end with CR alone, a comment goes on to the end of the file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.template.reads import templates_called, templates_defined

BYTE_ORDER_MARK: Final = "\ufeff"
UNRENDERED: Final = (".gtpl", ".j2", ".tmpl", ".tpl")
"""Endings of assets that other assets include. Tasks get them without values."""
_QUERY: Final = ".sql"
_SCRIPT: Final = ".sh"
_ACTION: Final = re.compile(rb"\{\{[^{}\0]{1,1000}\}\}")
_WIDE_ACTION: Final = re.compile(rb"\{\0\{\0[^{}]{1,2000}\}\0\}")  # in UTF-16

_WIDE: Final = re.compile(rb"\xff\xfe|\xfe\xff|\0|.\0", re.DOTALL)  # how UTF-16 begins


def as_tasks_read(text: str, path: str) -> str:
    """Return the text of an asset without what its reader does not understand. Other files stay as they are.

    Scripts are the files `*.sh`, and those that begin with `#!`. Scripts, queries and included templates get no byte
    order mark. The lines of scripts end with LF. The other lines do so if all of them ended with CR alone.
    """
    unmarked = text.removeprefix(BYTE_ORDER_MARK)
    script = path.endswith(_SCRIPT) or unmarked.startswith("#!")
    if not script and not path.lower().endswith((_QUERY, *UNRENDERED)):
        return text
    if script:
        unmarked = unmarked.replace("\r\n", "\n")
    return unmarked if "\n" in unmarked else unmarked.replace("\r", "\n")


def not_included(texts: Mapping[str, str]) -> frozenset[str]:
    """Return the UNRENDERED assets that no rendered asset includes, directly or through others. texts: {path: text}.

    They can be templates of another language, such as Jinja, and tasks get them unchanged.
    """
    unused = {path for path in texts if path.endswith(UNRENDERED)}
    sources: dict[str, list[str]] = {}
    for path in unused:
        for name in {path, *templates_defined(texts[path])}:
            sources.setdefault(name, []).append(path)
    pending = [path for path in texts if path not in unused]
    while pending and unused:
        for name in templates_called(texts[pending.pop()]):
            included = unused.intersection(sources.pop(name, ()))
            unused -= included
            pending += included
    return frozenset(unused)


def encoding_warnings(assets: Mapping[str, bytes]) -> Iterator[Problem]:
    """Yield a warning for each asset that `as_tasks_read` changes, and for texts that are not UTF-8.

    assets: {path: raw bytes}.
    """
    texts = {path: data.decode() for path, data in assets.items() if _is_utf8(data) and b"\0" not in data}
    unchanged = not_included(texts)
    for path, data in assets.items():
        if path not in unchanged and (message := _warning(path, data)):
            yield Problem(path, 1, 1, "", message, Severity.WARNING)


def _warning(path: str, data: bytes) -> str:
    if _WIDE_ACTION.search(data) or (b"\0" not in data and not _is_utf8(data) and _ACTION.search(data)):
        return "is not UTF-8, so its templates are not rendered; save the file as UTF-8"
    if not _is_utf8(data) or b"\0" in data[:2]:  # UTF-16, a query in another encoding, or not a text
        other = path.lower().endswith(_QUERY) or (path.endswith(_SCRIPT) and _WIDE.match(data))
        return "is not UTF-8, and tasks receive it unconverted; save the file as UTF-8" if other else ""
    text = data.decode()
    read = as_tasks_read(text, path)
    if read == text:
        return ""
    found = ["a byte order mark"] if text.startswith(BYTE_ORDER_MARK) else []
    if read != text.removeprefix(BYTE_ORDER_MARK):
        found.append("CRLF line endings" if "\r\n" in text else "CR line endings")
    return f"has {' and '.join(found)}, which can break shells and warehouses, so prime converts the task's copy"


def _is_utf8(data: bytes) -> bool:
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True

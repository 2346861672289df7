"""Scripts, queries and templates as Windows and old editors save them: byte order marks, and CRLF or CR line ends.

A shell takes a byte order mark and CR for parts of its commands. A warehouse refuses a query that begins with a mark.
If the lines end with CR alone, a comment goes on to the end of the file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.template.reads import templates_called, templates_defined
from agent.util.encoding import NOT_UTF8, NotUtf8, searchable, utf8_text

BYTE_ORDER_MARK: Final = "\ufeff"
UNRENDERED: Final = (".gtpl", ".j2", ".tmpl", ".tpl")
"""Endings of assets that other assets include. Tasks get them without values."""
_QUERY: Final = ".sql"
_SCRIPT: Final = ".sh"
_CODE: Final = (_QUERY, _SCRIPT, ".py")
_TEXTS: Final = (".cfg", ".conf", ".csv", ".env", ".html", ".ini", ".json", ".toml", ".txt", ".xml", ".yaml", ".yml")
_ACTION: Final = re.compile(rb"\{\{[^{}]{1,1000}\}\}")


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


def encoding_problems(assets: Mapping[str, bytes]) -> Iterator[Problem]:
    """Yield an error for each script, query or template that is not UTF-8, and a warning for each converted asset.

    assets: {path: raw bytes}.
    """
    texts = {}
    for path, data in assets.items():
        try:
            utf8_text(data)
        except NotUtf8:
            if _must_be_text(path, data):
                hint = "if tasks need these exact bytes, list the file in `files` instead"
                yield Problem(path, 1, 1, "", NOT_UTF8, hint=hint)
        else:
            texts[path] = data.decode()  # with its byte order mark
    unchanged = not_included(texts)
    for path, text in texts.items():
        if path not in unchanged and (message := _warning(path, text)):
            yield Problem(path, 1, 1, "", message, Severity.WARNING)


def _must_be_text(path: str, data: bytes) -> bool:
    """Return whether an asset is a script, a query or a template. An installer can end with a binary part."""
    is_binary = b"\0" in data
    if data.startswith(b"#!"):
        return not is_binary
    if path.lower().endswith(_CODE):
        return True
    if path.endswith(UNRENDERED):
        return False
    return (not is_binary or path.lower().endswith(_TEXTS)) and _ACTION.search(searchable(data)) is not None


def _warning(path: str, text: str) -> str:
    read = as_tasks_read(text, path)
    if read == text:
        return ""
    found = ["a byte order mark"] if text.startswith(BYTE_ORDER_MARK) else []
    if read != text.removeprefix(BYTE_ORDER_MARK):
        found.append("CRLF line endings" if "\r\n" in text else "CR line endings")
    return f"has {' and '.join(found)}, which can break shells and warehouses, so prime converts the task's copy"

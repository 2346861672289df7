"""The search for passwords in the files of a job, which viewers can read.

It guards against accidents, and finds only the usual ways to write a password. A finding stops an apply, so a value
that may be a placeholder does not count. No result contains the password itself.
"""

from __future__ import annotations

import ast
import codecs
import hashlib
import json
import posixpath
import re
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import cache
from typing import Final, NamedTuple

from agent.util.encoding import searchable
from agent.util.python_parser import parse_python
from agent.util.text import listed

EXEMPTION: Final = "not a secret"  # in a comment on the same line
PROFILES: Final = "profiles.yml"  # of dbt
PLACES_SHOWN: Final = 30
DIGEST_LENGTH: Final = 8  # enough to notice an edit
DATA: Final = (".csv", ".tsv", ".jsonl", ".parquet")  # files that are not searched
_SETTINGS: Final = (".yml", ".yaml", ".ini", ".cfg", ".conf", ".properties", ".sh")  # their values need no quotes

# The ends of names, as in DB_PASSWORD. A plain `secret` or `token` often has the name of one, or a cursor.
_NAME: Final = r"(?:password|passwd|passphrase|db_pass|secret_key|secret_access_key|client_secret|api_key)"
_QUOTED: Final = r"""(?P<quote>["'])(?P<value>[^\s"']{1,500})(?P=quote)"""
_BARE: Final = r"""(?P<value>[^\s"'#!&|>\[][^\s"',}]{0,500})(?=\s*(?:$|[,}\\])|\s+#)"""

# Tokens have many stand-ins, so a value must look generated: long, with a digit.
_BEARER_NAME: Final = r"(?:access|refresh|auth|api|bot)_?token"
_GENERATED: Final = r"(?=[\w.:~+/=-]{0,500}\d)(?P<value>[\w.:~+/=-]{24,2000})"

_IN_URL: Final = re.compile(r"""://[^/\s:"']*:(?P<value>[^/\s"']+)@""")
_ANYWHERE: Final = (
    _IN_URL,  # postgresql://etl:sesame@db
    re.compile(rf"""(?i){_NAME}(?:["']\]?|: str)?\s*[=:]\s*{_QUOTED}"""),  # password="sesame"
    re.compile(rf"""(?i){_BEARER_NAME}(?:["']\]?|: str)?\s*[=:]\s*["']{_GENERATED}["']"""),
    re.compile(r"""(?i)=[\w.-]+[ ;](?:password|pwd)=(?P<value>[^\s"';]+)"""),  # user=etl password=sesame
    re.compile(r"""(?:-password[ =]|PGPASSWORD=)(?P<value>\w[^\s"'(\[]*+)(?![(\[])"""),  # in a command
)
_IN_SETTINGS: Final = re.compile(rf"(?i){_NAME}(?:: | *=) *{_BARE}")
_TOKEN_IN_SETTINGS: Final = re.compile(rf"(?i){_BEARER_NAME}(?:: | *=) *{_GENERATED}(?!\S)")
_IN_SQL: Final = re.compile(rf"(?i)\b(?:password|identified by) {_QUOTED}")
_IN_PROFILES: Final = (
    re.compile(rf"(?:\bpass|token|private_key): +{_QUOTED}"),
    re.compile(rf"(?:\bpass|token|private_key): +{_BARE}"),
)
_READ: Final = r"(?:getenv|env_var|environ\.get|environ\.setdefault|Variable\.get)\( *"
_DEFAULT: Final = rf"(?: *, *(?:\w+=)?|\) or ){_QUOTED}"
_AS_DEFAULT: Final = (
    re.compile(rf"""(?i){_READ}["']\w*{_NAME}["']{_DEFAULT}"""),  # getenv("DB_PASSWORD", "sesame")
    re.compile(
        rf"""(?i){_NAME}["']? *[=:][ "'{{]*(?:os\.)?{_READ}["']\w+["']{_DEFAULT}"""
    ),  # password=getenv("W", "a")
    re.compile(rf"""(?i)\$\{{\w*{_NAME}:?[-=]["']?(?P<value>[^\s"'}}]{{1,500}})"""),  # ${PGPASSWORD:-sesame}
)
# Its body follows on the next line, or after `\n` in a string, as in a service account's JSON file.
_PRIVATE_KEY: Final = re.compile(r"-----BEGIN (?!ENCRYPTED)[A-Z ]*PRIVATE KEY-----(?:\s|\\[rn])+([A-Za-z0-9+/]{40})")
_CLUE: Final = re.compile(r"://|pass|pwd|secret|_key|token|identified")  # spares most lines the other patterns

_COMPUTED: Final = re.compile(r"^[$@<*\[`]|\{|%[s(]|^\+.*\+$")  # `${PW}`, `{pw}`, `<password>`, `%s`, `"+pw+"`
_NAME_OF_VARIABLE: Final = re.compile(r"[A-Z]+(_[A-Z]+)+")
_EXAMPLE: Final = re.compile(
    rf"(?i)(my[-_]?)?({_NAME}|pass|pwd?|secret|token)|(your|change|replace|insert|enter)[a-z_-]*"
    r"|x{3,}|\W+|dummy|example|placeholder|redacted|todo|none|null|true|false|str|string"
)
_PLAIN_WORDS: Final = re.compile(r"[A-Z]?[a-z_.-]*[0-9]*|.{1,7}")  # `postgres`, `minio123`, `neo4j`
_OF_DEVELOPMENT: Final = re.compile(r"(?i)p[a@]ss|secret|insecure|admin|local|test|demo|example|change|\bdev")
_NAMES_ITSELF: Final = re.compile(r"(?i)secret|password|example")  # `a%20secret`, `abc_ThIsIsAsEcReT`


class Finding(NamedTuple):
    """A suspicious line.

    Attributes:
        place: such as `dags/load.py:12`.
        exemption: its entry for `project.password_exemptions`. It survives moving the line, but not editing it.
    """

    place: str
    exemption: str


def find_passwords(file: str, content: bytes) -> list[Finding]:
    """Return the lines of a file that seem to have a password."""
    patterns = _patterns_for(file)
    text = _searched_text(file, content)
    docstring_lines = cache(lambda: _docstring_lines(text) if file.endswith(".py") else set())  # parsing is slow

    def is_suspicious(number: int, line: str) -> bool:
        values = list(_values(line, patterns))
        is_example = values and all(map(_NAMES_ITSELF.search, values)) and number in docstring_lines()
        return bool(values and not is_example) or _has_real_default(line)

    return _find(file, text, is_suspicious, set(_key_lines(text)))


def default_places(file: str, content: bytes) -> list[str]:
    """Return the lines where a password has a default that passes the check, because it looks like one for laptops."""
    text = _searched_text(file, content)
    findings = _find(file, text, lambda _number, line: any(map(_is_for_development, _values(line, _AS_DEFAULT))))
    return [finding.place for finding in findings]


def _key_lines(text: str) -> Iterator[int]:
    """Yield the number of each line at which a private key's body starts."""
    number, position = 1, 0
    for key in _PRIVATE_KEY.finditer(text):
        number += text.count("\n", position, key.start(1))
        position = key.start(1)
        yield number


def _docstring_lines(code: str) -> set[int]:
    """Return the numbers of the lines in Python's docstrings, or none if the code does not parse."""
    try:
        module = parse_python(code)
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return set()
    owners = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
    docstrings = (node.body[0] for node in ast.walk(module) if isinstance(node, owners) and ast.get_docstring(node))
    return {number for node in docstrings for number in range(node.lineno, (node.end_lineno or 0) + 1)}


def _searched_text(file: str, content: bytes) -> str:
    """Return a file's text, or "" if such files are not searched."""
    is_installed = "dbt_packages" in file.split("/")  # such packages have profiles for their own tests
    if is_installed or file.endswith(DATA):
        return ""
    is_binary = b"\0" in content and not content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return "" if is_binary else searchable(content).decode("utf-8-sig", errors="replace")


def _find(
    file: str, text: str, is_suspicious: Callable[[int, str], bool], key_lines: Container[int] = ()
) -> list[Finding]:
    """Return the suspicious lines, and those at which a private key's body starts, unless they are exempt."""
    findings = []
    for number, line in enumerate(text.split("\n"), start=1):
        lowered = line.lower()
        if EXEMPTION in lowered:
            continue
        if number in key_lines or (_CLUE.search(lowered) and is_suspicious(number, line)):
            digest = hashlib.sha256(line.strip().encode()).hexdigest()[:DIGEST_LENGTH]
            findings.append(Finding(f"{file}:{number}", f"{file}#{digest}"))
    return findings


def has_password_in_url(text: str) -> bool:
    """Return whether a text has a URL of any scheme with a password."""
    return any(_values(text, [_IN_URL]))


def about_passwords(findings: Sequence[Finding], project_file: str) -> str:
    """Return the message that names some findings, and what to do."""
    places = listed([finding.place for finding in findings], PLACES_SHOWN)
    exemptions = list(dict.fromkeys(finding.exemption for finding in findings[:PLACES_SHOWN]))
    return (
        f"found a possible password in {places}, which any viewer could read. "
        "Store it with `prime secret set NAME`, add NAME to the job's `secrets`, and read that "
        "environment variable. If no task needs the file, list it in .primeignore. "
        f"If a line is harmless, add the comment `{EXEMPTION}` to it, or list it under `project` in {project_file}: "
        f"`password_exemptions: {json.dumps(exemptions, ensure_ascii=False)}`"
    )


def _patterns_for(file: str) -> list[re.Pattern[str]]:
    patterns = list(_ANYWHERE)
    if file.endswith(_SETTINGS) or posixpath.basename(file).startswith(".env."):
        patterns += [_IN_SETTINGS, _TOKEN_IN_SETTINGS]
    if file.endswith(".sql"):
        patterns.append(_IN_SQL)
    if posixpath.basename(file) == PROFILES:
        patterns += _IN_PROFILES
    return patterns


def _has_real_default(line: str) -> bool:
    return not all(map(_is_for_development, _values(line, _AS_DEFAULT)))


def _values(text: str, patterns: Iterable[re.Pattern[str]]) -> Iterator[str]:
    """Yield what some patterns find, except for placeholders."""
    for pattern in patterns:
        for found in pattern.finditer(text):
            if not _is_placeholder(found["value"]):
                yield found["value"]


def _is_for_development(default: str) -> bool:
    """Return whether a default looks like the password of a local container, rather than a generated or strong one."""
    return bool(_PLAIN_WORDS.fullmatch(default) or _OF_DEVELOPMENT.search(default))


def _is_placeholder(value: str) -> bool:
    return bool(_COMPUTED.search(value) or _NAME_OF_VARIABLE.fullmatch(value) or _EXAMPLE.fullmatch(value))

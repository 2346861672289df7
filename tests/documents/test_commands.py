"""Every command, path, key of a job and make target that README and docs name is there.

Commands are given to click's own parser, with their options. Blocks hold whole ones; `code` in a sentence may leave out
the program, and what is needed. The notation of usage lines is understood: `show|logs` and `--a|--b` are each tried,
`[X]` is given, `...` is whatever else is needed.

What a document tells its reader to type stands in `console` blocks, and tests/e2e/documents types it.
"""

from __future__ import annotations

import itertools
import re
import shlex
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

import click
import pytest
from markdown_it import MarkdownIt

from agent.api.all_routes import ROUTES
from agent.cli import main
from agent.cli.lazy import CommandOrGroup
from agent.cli.other_tools import translated
from tests.e2e.documents.reader import BESIDE, commands_of
from tests.reference.keys import JOB

ROOT: Final = Path(__file__).parents[2]
MADE: Final = ROOT / "docs" / "reference" / "cli.md"  # of the same parser
DOCUMENTS: Final = sorted({*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")} - {MADE})
PROGRAMS: Final = frozenset({"prime", "optimus"})
NONE: Final = {"run ended": "an event of the log"}  # what looks like a command, and why it is none
REST: Final = "..."
TYPED: Final = re.compile(
    r"\s*(\w+=\S* )*((prime|optimus|make|docker|docker-compose|kubectl|systemctl|curl|pip|python3?|airflow|useradd"
    r"|install|cd|cp|eval|export) |scripts/\w)"
)
E2E: Final = ROOT / "tests" / "e2e"
FOLLOWERS: Final = [*E2E.rglob("test_*.py"), E2E / "in_airflow.py"]  # `make airflow` runs the last one
BESIDES: Final = re.compile(r"^(.* && )?(prime dev\b|kubectl -n prime port-forward )")
_END: Final = re.compile(r"[;&|()]+|[{}]|do|done|then|else|fi")
_PATH: Final = re.compile(r"(?:(GET|PUT|POST|DELETE)\s+)?[\w.:/]*(/api/v1/[^\s?'`]+)")
_REMARK: Final = re.compile(r"\s{4,}(?=\S)")
_OR: Final = "\x1f"


@cache
def _code(document: Path) -> tuple[tuple[int, str, bool], ...]:
    return tuple(_read(document))


def _read(document: Path) -> Iterator[tuple[int, str, bool]]:
    """Line, text and whether it is a block, of all code in a document."""
    for token in MarkdownIt("commonmark").enable("table").parse(document.read_text()):
        line = token.map[0] + 1 if token.map else 0
        if token.type in {"fence", "code_block"}:
            text, typed = token.content.replace("\\\n", " "), "$ " if token.info.startswith("console") else ""
            yield from ((line, one.removeprefix(typed), True) for one in text.splitlines() if one.startswith(typed))
        for one in token.children or ():
            if one.type == "code_inline":
                named = one.content not in NONE and re.match(rf"({'|'.join(main.COMMANDS)}) [a-z]", one.content)
                yield line, f"prime {one.content}" if named else one.content, False


def _commands(text: str) -> Iterator[list[str]]:
    """The words of each command of prime's in a line of shell. What `optimus` hands to another program is none."""
    text = re.sub(r"<[a-z-]+>", "X", re.sub(r"(?<=\S)\|(?=\S)", _OR, text))
    for part in _REMARK.split(text):
        if not any(program in part for program in PROGRAMS):
            continue
        lexer = shlex.shlex(part, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = list(lexer)
        yield from itertools.chain.from_iterable(_commands(one[one.index("$(") + 2 :]) for one in words if "$(" in one)
        for _end, command in itertools.groupby(words, key=_END.fullmatch):
            found = list(itertools.dropwhile(lambda word: "=" in word, command))
            if found and Path(found[0]).name in PROGRAMS and not _is_foreign(found):
                yield list(itertools.takewhile(lambda word: not word.startswith(("<", ">")), found[1:]))


def _is_foreign(words: list[str]) -> bool:
    """Whether `optimus` is called with what it hands to the next program of that name."""
    return words[0] == "optimus" and len(words) > 1 and not main.knows(words[1:])


def _alternatives(words: list[str]) -> Iterator[list[str]]:
    """A usage line as the commands that it stands for."""
    plain = (re.sub(r"\[,.*\]|^\[|\]$", "", word) for word in words if word != REST)
    yield from map(list, itertools.product(*(word.split(_OR) for word in plain if word)))


def _check(words: list[str], *, whole: bool) -> None:
    """Raise click.UsageError for what the command line would refuse before it does anything."""
    command: click.Command = main.cli
    context = click.Context(command, info_name="prime")
    words = translated(words)
    while True:
        given, words, _order = command.make_parser(context).parse_args(args=list(words))
        for one in command.params:
            value = given.get(one.name or "")
            if isinstance(one.type, click.Choice) and isinstance(value, str) and value.islower():
                one.type.convert(value, one, context)
            if whole and one.required and (one.name not in given or one.value_is_missing(value)):
                raise click.MissingParameter(ctx=context, param=one)
        if not isinstance(command, click.Group) or not words:
            break
        below = command.get_command(context, words[0])
        if below is None:
            raise click.UsageError(f"no such command: {words[0]}", context)
        below = below.chosen(words[1:]) if isinstance(below, CommandOrGroup) else below
        command, context, words = below, click.Context(below, info_name=words[0], parent=context), words[1:]
    if words:
        raise click.UsageError(f"too many arguments: {words}", context)


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_command_of_a_document_is_one(document: Path) -> None:
    wrong = []
    for line, text, block in _code(document):
        for command in _commands(text):
            for words in _alternatives(command):
                try:
                    _check(words, whole=block and REST not in command)
                except click.UsageError as error:
                    if not block and isinstance(error, click.BadOptionUsage):
                        continue  # an option is named, without a value
                    wrong.append(f"{document.name}:{line}: {' '.join(words)}: {error.format_message()}")
    assert wrong == []


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_what_a_document_tells_to_type_is_typed_by_a_test(document: Path) -> None:
    name = str(document.relative_to(ROOT))
    blocks = [
        one for one in MarkdownIt("commonmark").parse(document.read_text()) if one.type in {"fence", "code_block"}
    ]
    assert [
        f"{document.name}:{block.map[0] + 1}: {line}"
        for block in blocks
        if block.map and not block.info.startswith(("console", "yaml"))  # nobody types a job file's script
        for line in block.content.splitlines()
        if TYPED.match(line)
    ] == []
    shown = commands_of(document.read_text())
    # Where it runs beside the test already, that has started it in its own way.
    stay = [one.command for one in shown if one.where == BESIDE]
    assert [one for one in stay if not BESIDES.search(one)] == []
    if shown:
        assert any(f'"{name}"' in one.read_text() for one in FOLLOWERS)


@pytest.mark.parametrize("name", ["install", "docker", "kubernetes", "backup", "upgrading"])
def test_of_a_page_that_is_typed_in_parts_none_is_left_out(name: str) -> None:
    parts = re.split(r"^##+ (.+)\n", (ROOT / "docs" / f"{name}.md").read_text(), flags=re.MULTILINE)[1:]
    shown = [heading for heading, text in zip(parts[::2], parts[1::2], strict=True) if commands_of(text)]
    tests = "".join(one.read_text() for one in FOLLOWERS)
    assert len(shown) > 1
    assert [heading for heading in shown if f'"{heading}"' not in tests] == []


def _all(command: click.Command, context: click.Context, name: str = "") -> Iterator[str]:
    """The names of all commands below one: `job run`."""
    if not isinstance(command, click.Group):
        yield name.strip()
        return
    for one in command.list_commands(context):
        below = command.get_command(context, one)
        assert below is not None
        yield from _all(below, click.Context(below, info_name=one, parent=context), f"{name} {one}")


def test_every_command_is_typed_by_a_test_of_a_document() -> None:
    typed = "\n".join(shown.command for document in DOCUMENTS for shown in commands_of(document.read_text()))
    typed += typed.replace("prime backfill ", "prime replay ")  # both have the same commands
    names = {*_all(main.cli, click.Context(main.cli))} - {"mcp"}  # an assistant starts that one
    assert [one for one in names if not re.search(rf"\b(prime|optimus)( -\S+ \S+)* {one}\b", typed)] == []


def test_every_path_of_the_http_face_is_one() -> None:
    known = [(route.method, re.sub(r"\{\w+\}", "[^/]+", route.path)) for route in ROUTES]
    named = {
        (document.name, *found.groups())
        for document in DOCUMENTS
        for _line, text, _block in _code(document)
        for found in _PATH.finditer(text)
    }
    assert len(named) > 5
    assert [
        one
        for one in named
        if not any(one[1] in {None, method} and re.fullmatch(path, one[2]) for method, path in known)
    ] == []


def test_every_key_of_a_job_is_one() -> None:
    keys = [f"{key}." for key in JOB]
    parts = "|".join(sorted({re.escape(key.partition(".")[0]) for key in JOB if "." in key}))
    named = {
        (document.name, found[0])
        for document in DOCUMENTS
        for _line, text, block in _code(document)
        if not block and (found := re.match(rf"({parts})\.[a-z_.\[\]]*[a-z]", text))
        if text != "params.db"  # a file
    }
    assert len(named) > 10
    assert [one for one in named if not any(key.startswith((f"{one[1]}.", f"{one[1]}[].")) for key in keys)] == []


def test_every_make_target_and_script_is_there() -> None:
    rules = re.findall(r"^([a-z][a-z -]*):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    targets = {target for rule in rules for target in rule.split()}
    named = {text for document in DOCUMENTS for _line, text, _block in _code(document)}
    assert {found[1] for text in named if (found := re.match(r"make ([a-z-]+)", text))} <= targets
    scripts = {found[0] for text in named if (found := re.match(r"scripts/[a-z_-]+", text))}
    assert [one for one in sorted(scripts) if not (ROOT / one).exists()] == []

"""Runs what a document shows: the commands of its `console` blocks, in order, in one shell.

    $ a command, which may go on \\
      in the next line
    what it prints: `...` alone on a line stands for any lines, `…` within one for any text

A block is typed in the first of the terminals that `follow` is given; one of `console 2` in the second, of
`console each` in all of them, one after the other. One of `console beside` has a program that stays in its terminal: it
is typed in one of its own, and the next command follows once it has printed what is shown; or it runs already.

A block of `yaml`, `toml`, `ini`, `python` or `sql` whose first line is a comment with a path, `# jobs/a.yaml`, is saved
there; or added to what is there: `# add to /etc/prime/prime.toml`. It is for terminals as a `console` is.

A command ends with exit code 0, or with N where it ends with `# exit N`. Its notes (`note: ...`) are left out: they
tell of a moment, such as that an agent hears no leader yet.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

IN_CLONE: Final = "## Start a project"  # where the tutorial leaves the clone
_BLOCK: Final = re.compile(
    r"^```(?:console|(?P<saved>yaml|toml|ini|python|sql))(?: (?P<where>\S+))?\n"
    r"(?(saved)(?:#|--) (?P<more>add to )?(?P<file>\S+)\n)(?P<text>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
_EXIT: Final = re.compile(r"\s+# exit (\d+)$")
_NOTE: Final = re.compile(r"^note: .*\n", re.MULTILINE)
_MARK: Final = "-- the command before has ended:"
END_S: Final = 10.0
BESIDE: Final = "beside"
RUNS_TESTS: Final = "scripts/check"  # it has begun whoever follows a document, who does not begin it once more


@dataclass(frozen=True, slots=True)
class Shown:
    """A command as a document shows it.

    line: of the document, from 1.  output: its lines.  where: the terminal, from "1", or "each", or "beside".
    """

    line: int
    command: str
    exit_code: int
    output: tuple[str, ...]
    where: str = "1"


def document(name: str) -> str:
    """The text of one, by its path from the project's folder."""
    return (Path(__file__).parents[3] / name).read_text()


def commands_of(document: str) -> list[Shown]:
    """All commands of a document's blocks, in order. Raises ValueError for a block that begins with no command."""
    found: list[Shown] = []
    for block in _BLOCK.finditer(document):
        first = document.count("\n", 0, block.start("text")) + 1
        if block["file"]:
            to = f"{'>>' if block['more'] else '>'} {block['file']}"
            save = f"mkdir -p $(dirname {block['file']}) && cat {to} <<'END'\n{block['text']}END"
            found.append(Shown(first, save, 0, (), block["where"] or "1"))
        else:
            found += _commands(block["text"].splitlines(), first, block["where"] or "1")
    return found


def _commands(lines: list[str], first: int, where: str) -> Iterator[Shown]:
    if lines and not lines[0].startswith("$ "):
        raise ValueError(f"line {first}: a block begins with a command: `$ ...`")
    starts = [at for at, line in enumerate(lines) if line.startswith("$ ")]
    for at, end in zip(starts, [*starts[1:], len(lines)], strict=True):
        last = at
        while lines[last].endswith("\\"):
            last += 1
        text = "\n".join(lines[at : last + 1])[2:]
        code = _EXIT.search(text)
        output = tuple(lines[last + 1 : end])
        yield Shown(first + at, _EXIT.sub("", text), int(code[1]) if code else 0, output, where)


def matches(shown: tuple[str, ...], printed: str) -> bool:
    """Whether a command has printed what is shown of it. Nothing shown: whatever it prints."""
    if not shown:
        return True
    printed += "" if printed.endswith("\n") else "\n"  # curl ends no line of its own
    lines = (r"(?:.*\n)*?" if line == "..." else _line(line) for line in shown)
    return re.fullmatch("".join(lines), printed) is not None


def _line(line: str) -> str:
    return ".*".join(re.escape(part) for part in line.rstrip().split("…")) + r"[ ]*\n"


class Shell:
    """One bash, which goes from command to command as a reader's terminal does."""

    def __init__(self, folder: Path, environment: Mapping[str, str], within: Sequence[str] = ()) -> None:
        """folder: where it begins.  within: what its command is given to."""
        self._shell = subprocess.Popen(
            [*within, "bash", "--noprofile", "--norc"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=folder,
            env=environment,
            text=True,
        )

    def run(self, command: str) -> tuple[int, str]:
        """Its exit code and all that it printed. One that does not end is cut off by the test's own limit."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        self._shell.stdin.write(f"{{ {command}\n}} </dev/null; printf '\\n{_MARK} %d\\n' $?\n")
        self._shell.stdin.flush()
        lines: list[str] = []
        for line in self._shell.stdout:
            if line.startswith(_MARK):
                lines[-1:] = [lines[-1].removesuffix("\n")] if lines else []  # the mark's own first character
                return int(line.split()[-1]), "".join(lines)
            lines.append(line)
        raise AssertionError(f"the shell has ended in {command!r}: {''.join(lines)}")

    def begin(self, shown: Shown) -> None:
        """Leave a program that stays in this terminal, once it has printed what is shown."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        self._shell.stdin.write(f"{{ {{ {shown.command}\n}} </dev/null; echo '{_MARK}'; }} &\n")
        self._shell.stdin.flush()
        printed = ""
        while not matches(shown.output, printed):
            line = self._shell.stdout.readline()
            assert not line.startswith(_MARK), f"line {shown.line}: {shown.command} has ended: {printed}"
            printed += line

    def close(self) -> None:
        """End it, with what it has put into the background."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        with suppress(BrokenPipeError):  # it has ended by itself
            self._shell.stdin.write("kill $(jobs -p) 2>/dev/null\n")
            self._shell.stdin.flush()
        with suppress(BrokenPipeError):
            self._shell.stdin.close()
        self._shell.wait(END_S)
        self._shell.stdout.close()


def section(document: str, heading: str) -> str:
    """The part below a heading, up to the next one of any level. Lines are counted from there."""
    (found,) = re.findall(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", document, re.MULTILINE | re.DOTALL)
    return str(found)


def chapter(document: str, heading: str) -> str:
    """Return the part below a heading of the second level, with its subsections."""
    (found,) = re.findall(rf"^## {re.escape(heading)}\n(.*?)(?=^## |\Z)", document, re.MULTILINE | re.DOTALL)
    return str(found)


def above(document: str, heading: str) -> str:
    """Return everything before a heading of the second level."""
    before, _after = document.split(f"\n## {heading}\n")
    return before


def follow(document: str, *shells: Shell, beside: Callable[[], Shell] | None = None) -> None:
    """Run all commands of a document, and compare. Fails with the line of the first that does something else.

    beside: opens a terminal for a program that stays in it; None = these run already.
    """
    for shown in commands_of(document):
        if shown.command.partition("#")[0].strip() == RUNS_TESTS:
            continue
        if shown.where == BESIDE:
            if beside is not None:
                beside().begin(shown)
        else:
            for shell in shells if shown.where == "each" else [shells[int(shown.where) - 1]]:
                _follow(shown, shell)


def _follow(shown: Shown, shell: Shell) -> None:
    code, printed = shell.run(shown.command)
    where = f"line {shown.line}: {shown.command}\n"
    assert code == shown.exit_code, f"{where}exit code {code}, not {shown.exit_code}:\n{printed}"
    told = "\n".join(shown.output)
    printed = _NOTE.sub("", printed)
    assert matches(shown.output, printed), f"{where}is to print\n{told}\nbut prints\n{printed}"

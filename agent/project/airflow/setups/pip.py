"""The arguments of `pip install`, and the lines of a requirements file."""

from __future__ import annotations

import argparse
import posixpath
import re
import shlex
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import pairwise
from typing import Final, NoReturn

from agent.project.airflow.setups.own_wheel import take_own_wheel
from agent.project.airflow.setups.repository import joined
from agent.project.airflow.setups.setup import Line, Setup
from agent.project.airflow.versions import requirement_of

INDEXES: Final = ("--index-url", "--extra-index-url", "--find-links", "--no-index")
_KEPT: Final = (
    "--index-url -i --default-index, --extra-index-url --index, --find-links -f, --constraint -c --constraints, "
    "--requirement -r --requirements, --editable -e, --no-binary, --only-binary"
)
_WITH_VALUE: Final = (
    "--progress-bar --upgrade-strategy --use-deprecated --use-feature --root-user-action --timeout --default-timeout "
    "--retries --resume-retries --trusted-host --cert --client-cert --proxy --cache-dir --log --exists-action --src "
    "--keyring-provider --target -t --prefix --link-mode --index-strategy --hash --python -p --prerelease"
)
_FLAGS: Final = (
    "--no-cache-dir --no-cache --user --upgrade -U --quiet -q --verbose -v --no-deps --force-reinstall --reinstall "
    "--ignore-installed -I --no-warn-script-location --no-warn-conflicts --disable-pip-version-check --no-input "
    "--prefer-binary --require-hashes --break-system-packages --system --compile --no-compile --compile-bytecode "
    "--use-pep517 --no-build-isolation --isolated --no-color --no-progress --pre --ignore-requires-python"
)
"""These options and those of `_WITH_VALUE` do not change which packages pip installs, or from where."""
_TOOLS: Final = ("pip", "uv", "wheel", "poetry", "pipenv", "pip-tools")


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise ValueError(message)


@cache
def _parser() -> _Parser:
    parser = _Parser(add_help=False)
    for names in map(str.split, _KEPT.split(",")):
        parser.add_argument(*names, dest=names[0], action="append")
    parser.add_argument("--no-index", dest="--no-index", action="append_const", const="")
    parser.add_argument(*_WITH_VALUE.split(), dest="ignored")
    parser.add_argument(*_FLAGS.split(), dest="ignored", action="store_true")
    parser.add_argument("words", nargs="*")
    return parser


def _parsed(words: Sequence[str]) -> tuple[list[Line], list[str]]:
    """Return the options that matter, and the other words. Raises ValueError."""
    found, unknown = _parser().parse_known_intermixed_args(words)
    if unknown:
        raise ValueError(f"the option {unknown[0].partition('=')[0]} is not known")
    options = [Line(name, value) for name, values in vars(found).items() if name[0] == "-" for value in values or ()]
    return options, found.words


def read_command(setup: Setup, words: Sequence[str], place: str, folder: str) -> None:
    """Add what pip installs with these arguments. If one is not understood, add a note and no package.

    Args:
        place: the file and line of the command.
        folder: of the repository, for the files that no mount explains.
    """
    if "config" in words[:2]:
        keys = (Line(f"--{key.rpartition('.')[2]}", value) for key, value in pairwise(words))
        words = ["install", *(part for line in keys if line.option in INDEXES for part in line)]
    if "install" not in words and "sync" not in words:
        return
    try:
        options, (action, *names) = _parsed(words)
        options += (Line("--requirement" if action == "sync" else "", name) for name in names)
        lines = [line for option in options for line in _located(setup, option, place, folder)]
    except ValueError as error:
        setup.has_unread_install = True
        setup.note_unread(place, f"this `pip install` is ignored, because {error}")
        return
    if lines := [
        line for line in lines if getattr(requirement_of(line.value), "name", "") not in _TOOLS or line.option
    ]:
        setup.installs.append(lines)


def read_file(setup: Setup, file: str) -> list[Line]:
    """Return the lines of a requirements file. If one of its options is not understood, return none."""
    return read_lines(setup, setup.repository.text(file), file)


def read_lines(setup: Setup, content: str, file: str) -> list[Line]:
    """Return the lines in the content of a requirements file, as `read_file` does."""
    found = list[Line]()
    number = 1
    for source in re.split(r"(?<!\\)\n", content):
        place = f"{file}:{number}"
        number = number + 1 + source.count("\n")
        text = re.sub(r"(?m)(^|\s)#.*|\\\n", " ", source).strip()
        requirement, *rest = re.split(r"(?:^|\s+)(?=-)", text, maxsplit=1)
        try:
            options, words = _parsed(shlex.split(rest[0])) if rest else ([], [])
            for line in (*options, *(Line("", word) for word in (requirement, *words) if word)):
                found += _located(setup, line, place, posixpath.dirname(file), is_in_file=True)
        except ValueError as error:
            setup.note_unread(place, f"the {'line' if requirement else 'whole file'} is ignored, because {error}")
            if not requirement:
                return []
    return found


def _located(setup: Setup, line: Line, place: str, folder: str, *, is_in_file: bool = False) -> Iterator[Line]:
    """Yield a line with its path in the repository. Raises ValueError."""
    option = "" if line.option == "--editable" else line.option
    value = line.value
    is_file = option in ("--constraint", "--requirement")
    unknown = re.search(r"\$[({][\w.]*.", re.sub(r"//[^/\s]*@", "//", value))
    if unknown and not is_file:
        raise ValueError(f"{unknown[0]} is a secret, or has no known value")
    is_name = not option and requirement_of(value) is not None
    is_remote = "://" in value and "file://" not in value
    if (is_remote and not unknown) or option in ("--no-index", "--no-binary", "--only-binary"):
        yield Line(option, value)
    elif is_name and "file:" not in value:
        yield Line("", value)
    else:
        path, bracket, extras = value.rpartition("file://")[2].partition("[")
        mounted = setup.source_of(path)
        near = joined(folder, path)
        places = [near, mounted] if is_in_file else [mounted, near]
        places += setup.nearest(re.escape(posixpath.basename(path)))
        if source := next(filter(setup.repository.has, filter(None, places)), ""):
            yield Line(option, source if is_file else f"./{source}{bracket}{extras}")
        elif is_file:
            setup.note_unread(place, f"{posixpath.basename(path)} is ignored, because it is not in the repository")
        elif project := take_own_wheel(setup, path):
            setup.extras.update(re.findall(r"[\w.-]+", extras))
            yield Line("--requirement", project)
        else:
            raise ValueError(f"{path!r} is neither a requirement nor a path in the repository")

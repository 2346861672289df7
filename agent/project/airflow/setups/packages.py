"""The requirements that give tasks the packages of a project's Airflow."""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from packaging.version import Version

from agent.project.airflow import versions
from agent.project.airflow.capture.content import Capture
from agent.project.airflow.setups import pip
from agent.project.airflow.setups.code import Code, needed_packages
from agent.project.airflow.setups.constraints import published_constraints
from agent.project.airflow.setups.declared import Declared, with_version, without_version
from agent.project.airflow.setups.pins import Wanted, find_versions
from agent.project.airflow.setups.releases import choose_airflow, choose_python
from agent.project.airflow.setups.repository import Unreadable
from agent.project.airflow.setups.setup import OFFICIAL_HOME, Setup
from agent.project.airflow.versions import AIRFLOW, PROVIDER, is_airflow, package_name, pins_in, requirement_of
from agent.project.capture_marks import is_capture
from agent.project.children import ChildFailed
from agent.util.text import listed

OWN_FILE: Final = "requirements-prime.txt"
LOGIN: Final = re.compile(  # of HTTP, where a user alone can be a token, or with a password in any scheme
    r"(?:(?<=https://)|(?<=http://)|(?<=://)(?=[^/\s@]*:))(?!(?:\$\{\w+\}:?)+@)[^/\s]*@"
)
_QUERY: Final = re.compile(r"\?[^\s#]*")  # of a URL


@dataclass(frozen=True)
class Packages:
    """The packages of a new project.

    Attributes:
        requirements, python: the keys of prime.yaml.
        files: what the requirements refer to.
        upgraded_from: the Airflow that the project had, if prime does not support that; else "".
        text: of OWN_FILE; "" = the repository's own file is complete.
    """

    requirements: str
    python: str
    files: list[str]
    upgraded_from: str = ""
    text: str = ""


def read_freeze(setup: Setup, file: Path) -> list[str]:
    """Return the requirements in the output of `pip freeze`, without a vendor's `+composer`. Raises Unreadable."""
    text = setup.repository.text(str(file.absolute()))
    if is_capture(text.encode()):
        raise Unreadable(f"{file} is a capture; pass it with --capture")
    lines = _frozen(setup, text, str(file.absolute()))
    if AIRFLOW not in pins_in(lines):
        raise Unreadable(f"{file} has no {AIRFLOW}==VERSION line; expected `pip freeze` output from your Airflow")
    return lines


def captured_packages(setup: Setup, capture: Capture) -> list[str]:
    """Return the requirements in a capture, as `read_freeze` does; none if it lacks its packages."""
    if signed := [line.partition(" ")[0] for line in capture.packages if _QUERY.search(line)]:
        cure = "if one is required, write it as ${NAME}, and set NAME to a secret in airflow.env"
        setup.note(f"removed query strings, which may hold passwords, from the URLs of {listed(signed)}; {cure}")
    lines = _frozen(setup, _QUERY.sub("", "\n".join(capture.packages)), "captured packages")
    if lines and AIRFLOW not in pins_in(lines):  # Airflow 3 can be installed without its meta package
        lines.append(f"{AIRFLOW}=={capture.airflow.partition('+')[0]}")
    return lines


def _frozen(setup: Setup, text: str, file: str) -> list[str]:
    lines = [line.value for line in pip.read_lines(setup, text, file) if not line.value.startswith("./")]
    return [re.sub(r"\+(composer|astro)[\w.]*$", "", line) for line in lines]


def choose_packages(setup: Setup, declared: Declared, code: Code, types: Iterable[str], frozen: list[str]) -> Packages:
    """Return the packages for a set-up. types: those of its Connections. frozen: the lines of `pip freeze`."""
    had, version, python = _choose_releases(setup, declared, code, pins_in(frozen).get(AIRFLOW, ""))
    own = pins_in(declared.requirements).get(AIRFLOW) or declared.locked.get(AIRFLOW)
    has_image = setup.image is not None or setup.home != OFFICIAL_HOME or not own
    added = _missing(declared, code, needed_packages(code, types, has_image=has_image), version)
    if declared.left_out:
        setup.note(f"these requirements files were ignored: {', '.join(declared.left_out)}")
    has_one_file = declared.is_one_file and bool(declared.files)
    is_whole = has_one_file and own == version and any(map(is_airflow, declared.requirements))
    is_complete = is_whole and not (added or frozen)
    options = [_absolute(setup, one) for one in declared.options if had == version or "/constraints-" not in one]
    nearest = _installable(had, python)
    is_decided = bool(frozen) or _has_versions_of_airflow(declared, options)
    constrained = {} if is_decided else published_constraints(setup, _exact(nearest, version), python)
    has_history = any((has_image, declared.locked, constrained, setup.repository.last_commit))
    as_it_is = Packages("".join(declared.files[:1]), python, [*declared.files[1:], *declared.paths])
    if is_complete and (as_it_is.requirements.endswith("uv.lock") or not has_history):
        return as_it_is
    lines = _lines(setup, declared, added, frozen, version)
    wanted = Wanted(
        python=python,
        had=nearest,
        airflow=lines[0],
        options=options,
        requirements=[_absolute(setup, line) for line in lines[1:]],
        of_image=_of_image(setup, added, lines) if has_image else None,
        locked=pins_in(added.values()) | declared.locked | pins_in(frozen),
        constrained=constrained,
        is_frozen=bool(frozen),
    )
    try:
        pins = find_versions(setup, wanted)
    except ChildFailed as error:
        setup.note(f"dependency resolution failed, so some packages are unpinned; correct {OWN_FILE}: {error}")
        pins = {**wanted.locked, **pins_in(lines)}
        pins = {name: pins[name] for name in map(package_name, lines) if name in pins}
    else:
        if is_complete and pins.items() <= pins_in(lines).items():
            return as_it_is
    is_replaced = had.split(".")[:2] != version.split(".")[:2]
    upgraded_from = had if is_replaced else ""
    return Packages(OWN_FILE, python, declared.paths, upgraded_from, _text(setup, declared, lines, pins))


def _choose_releases(setup: Setup, declared: Declared, code: Code, frozen: str) -> tuple[str, str, str]:
    """Return the Airflow that a project had, the one to install, and Python. It narrows the lock to that Python.

    Airflow limits the choice of Python, but a lock can have another Airflow for each Python. So there can be a second
    round, whose notes replace those of the first.
    """
    notes = setup.repository.notes
    earlier_notes = len(notes)
    for _round in range(2):
        del notes[earlier_notes:]
        assumed = declared.locked.get(AIRFLOW)
        had, version = choose_airflow(setup, declared, code, frozen)
        python = choose_python(setup, declared, version)
        declared.lock_for(python)
        if declared.locked.get(AIRFLOW) == assumed:
            break
    return had, version, python


def _has_versions_of_airflow(declared: Declared, options: Iterable[str]) -> bool:
    """Return whether a project locks Airflow's packages, or has Airflow's constraints. These list every provider."""
    is_locked = not declared.locked.keys().isdisjoint((AIRFLOW, f"{PROVIDER}sqlite"))
    return is_locked or any("/constraints-" in line for line in options)


def _exact(had: str, version: str) -> str:
    """Return a release for a pattern such as `2.9.*`: the one that tasks get if it matches, else the first."""
    return (version if fnmatchcase(version, had) else had).replace("*", "0")


def _missing(declared: Declared, code: Code, needed: set[str], version: str) -> dict[str, str]:
    """Return the requirements that the code needs and the project's file lacks. Its other files can have them."""
    spare = {package_name(line): line for lines in declared.left_out.values() for line in lines}
    modules = {module.partition(".")[0] for module in code.modules}.difference(sys.stdlib_module_names, ["airflow"])
    needed = needed | (spare.keys() & map(package_name, modules)) - {""}
    needed -= {
        *map(package_name, declared.requirements),
        *(PROVIDER + one for one in versions.PREINSTALLED[version[0]]),
    }
    if "".join(declared.files[:1]).endswith("uv.lock"):
        needed -= declared.locked.keys()
    return {name: spare.get(name, name) for name in sorted(needed)}


def _lines(setup: Setup, declared: Declared, added: Mapping[str, str], frozen: list[str], version: str) -> list[str]:
    """Return the requirements of a project, with Airflow first."""
    lines = declared.requirements
    names = {*map(package_name, frozen)}
    if frozen:
        lines = [without_version(line) for line in lines if package_name(line) in ("", *names)]
        asked = {*map(package_name, lines), *added}
        unasked = sorted(filter(versions.ONLY_IN_IMAGES.fullmatch, names - asked))
        lines += (line for line in frozen if package_name(line) not in unasked)
        if not declared.options:
            setup.note(f"no package index is configured; for private packages, add --extra-index-url URL to {OWN_FILE}")
        if unasked:
            setup.note(f"omitted image packages that the code does not seem to need: {', '.join(unasked)}")
    elif added:
        lines = [*lines, *map(without_version, added.values())]
        setup.note(f"added packages that the code or its Connections need: {', '.join(added)}")
    if declared.sourced:
        setup.note(f"add these packages to {OWN_FILE}, with their URL or path: {listed(declared.sourced)}")
    own = filter(None, (requirement_of(line) for line in lines if package_name(line) == AIRFLOW))
    airflow = with_version(f"{AIRFLOW}[{','.join(extra for one in own for extra in one.extras)}]", version)
    lines = [re.sub(r"^psycopg2(?![\w-])", "psycopg2-binary", line) for line in lines]  # the image had a compiler
    return list(dict.fromkeys([airflow, *(line for line in lines if not is_airflow(line))]))


def _installable(had: str, python: str) -> str:
    """Return the release of Airflow, or its pattern, that is nearest to `had` and runs with a Python."""
    oldest = versions.OLDEST[int(python[2:] or sys.version_info.minor)]
    return oldest if Version(had) < Version(oldest) else had if had.count(".") > 1 else f"{had}.*"


def _of_image(setup: Setup, added: Collection[str], lines: Iterable[str]) -> list[str]:
    """Return the packages of a project whose versions its image has decided."""
    is_full = setup.image is not None and not re.search("slim|astro|mwaa", setup.image.text)
    names = filter(versions.IN_OFFICIAL_IMAGE.fullmatch, map(package_name, lines if is_full else added))
    return ["pandas", "pyarrow", *names]


def _absolute(setup: Setup, line: str) -> str:
    return re.sub(r"(?<!\S)\./", f"{setup.repository.root.resolve().as_uri()}/", line)


def _text(setup: Setup, declared: Declared, lines: list[str], pins: Mapping[str, str]) -> str:
    """Return the text of OWN_FILE. Its pins take the place of constraints."""
    named = [with_version(line, pin) if (pin := pins.get(package_name(line))) else line for line in lines]
    options = (line for line in declared.options if not line.startswith("--constraint"))
    others = [f"{name}=={pins[name]}" for name in sorted(pins.keys() - map(package_name, lines))]
    origin = f"{declared.files[0]} and " if declared.files else ""
    heading = f"# Packages for the DAGs on prime. Replaces {origin}the Airflow image's packages."
    parts = dict.fromkeys((heading, *options, *named, *(["# Transitive dependencies.", *others] if others else ())))
    text = "".join(f"{line}\n" for line in parts)
    if LOGIN.search(text) or "${" in text:
        cure = "write them as ${NAME}, and set NAME to a secret in airflow.env"
        setup.note(f"credentials were removed from the URLs in {OWN_FILE}, because viewers can read it; {cure}")
    return LOGIN.sub("", text)

"""The exact versions of a project's packages. uv repeats the steps by which the project got them.

1. The image has the versions of Airflow's constraints. Without these, take the newest of the day of that release.
2. The project has added its own by its last commit. pip keeps what is installed, if that fits.
3. If prime needs a later Airflow, only what does not fit that changes.
"""

from __future__ import annotations

import json
import tempfile
import tomllib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Final

from packaging.requirements import Requirement
from packaging.version import Version

from agent.project import children
from agent.project.airflow.setups.declared import with_version, without_version
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.versions import AIRFLOW, BOUNDS, is_airflow, package_name, pins_in
from agent.project.children import ChildFailed
from agent.util.text import listed

_SLACK: Final = timedelta(days=1)  # the parts of a release are uploaded one after the other


@dataclass(frozen=True, kw_only=True)
class Wanted:
    """The packages of a project.

    Attributes:
        had: its version of Airflow, or the oldest that runs with `python`.
        airflow: the requirement of the release that it gets.
        of_image: the packages that came with its image; None = it had no image.
        constrained: the versions in Airflow's published constraints.
        locked: the versions that it had for sure.
        is_frozen: these come from its running Airflow, so they can be later than its last commit.
    """

    python: str
    had: str
    airflow: str
    options: Sequence[str]
    requirements: Sequence[str]
    of_image: Sequence[str] | None
    constrained: Mapping[str, str]
    locked: Mapping[str, str]
    is_frozen: bool


def find_versions(setup: Setup, wanted: Wanted) -> dict[str, str]:
    """Return the version of each package that tasks get. Raises ChildFailed."""
    uv = _Uv(wanted)
    own = {**wanted.locked, **pins_in(wanted.requirements)}
    earlier, date = ({}, None) if wanted.is_frozen else _history(setup, wanted, uv, own)
    lines = [wanted.airflow, *wanted.requirements]
    *firsts, last = dict.fromkeys(_attempts(lines, uv, date))
    for attempt in (*firsts, last):
        try:
            versions = _versions(uv.resolve(attempt[0], earlier | own, attempt[1]))
            break
        except ChildFailed:
            if attempt is last:
                raise
    if attempt[1] is not None:
        setup.note(_about_date(attempt[1], setup.repository.last_commit, wanted.airflow))
    elif date is not None:
        setup.note(f"cannot resolve versions as of {date:%Y-%m-%d}, so some packages use the latest version")
    if not {*uv.constraints} <= {*attempt[0]}:
        setup.note("the constraints were ignored, because they are unreadable or unsatisfiable")
    changed = [name for name in own if name in versions and Version(versions[name]) != Version(own[name])]
    if texts := [f"{name} {own[name]} to {versions[name]}" for name in changed if not is_airflow(name)]:
        setup.note(f"changed versions that conflict with {wanted.airflow} or each other: {listed(texts)}")
    return versions


def _about_date(date: datetime, commit: datetime | None, airflow: str) -> str:
    """Return the note on the age of the versions. Their date is that of Airflow's release if the commit is older."""
    if commit is None or commit >= date:
        return f"unpinned packages use versions released by {date:%Y-%m-%d}, the day of the last commit"
    return (
        f"the last commit is from {commit:%Y-%m-%d}, and {airflow} is newer, "
        f"so unpinned packages may use versions released up to {date:%Y-%m-%d}"
    )


def _attempts(lines: list[str], uv: _Uv, date: datetime | None) -> Iterator[tuple[tuple[str, ...], datetime | None]]:
    """Yield what to resolve, the most faithful first. The project's own versions give way last."""
    yield (*lines, *uv.constraints, uv.BOUNDED), date
    for some in (lines, [lines[0], *map(without_version, lines[1:])]):
        yield from (((*some, uv.BOUNDED), date), ((*some,), date), ((*some, uv.BOUNDED), None), ((*some,), None))


def _history(setup: Setup, wanted: Wanted, uv: _Uv, own: Mapping[str, str]) -> tuple[dict[str, str], datetime | None]:
    """Return the versions of the first two steps, and the date of the last one."""
    old = with_version(AIRFLOW, wanted.had)
    commit = setup.repository.last_commit
    if (released := uv.release_date(wanted.airflow)) is None:
        which = "packages without a pin or constraint"
        setup.note(f"the index has no release dates, so {which} use the latest versions; try `init --freeze`")
        return dict(wanted.constrained), None
    versions = dict(wanted.constrained)
    built = released
    try:
        if pins_in([old]) != pins_in([wanted.airflow]):
            built = uv.release_date(old) or released
        if wanted.of_image is not None and not versions:
            versions = _versions(uv.resolve([old, *wanted.of_image, uv.BOUNDED], {}, built), only_wheels=True)
        if commit is not None and max(commit, built) < released:
            lines = [old, *map(without_version, wanted.requirements), uv.BOUNDED]
            versions |= _versions(uv.resolve(lines, {**versions, **own}, max(commit, built)), only_wheels=True)
    except ChildFailed as error:
        setup.note(f"cannot resolve the package versions of Airflow {wanted.had}, so some are newer: {error}")
    if commit is None:
        setup.note("the project has no commits, so its unpinned packages use the latest versions")
    return versions, commit and max(commit, released)


def _versions(packages: Iterable[Mapping[str, Any]], *, only_wheels: bool = False) -> dict[str, str]:
    """Return the versions of the packages that come from an index. only_wheels: old sources seldom compile."""
    kinds = {"wheels"} if only_wheels else {"wheels", "sdist"}
    return {one["name"]: one["version"] for one in packages if kinds & one.keys()}


class _Uv:
    """The resolver, with the indexes of a project. The line BOUNDED adds the limits that its versions allow."""

    BOUNDED: Final = "--constraint bounds.txt"

    def __init__(self, wanted: Wanted) -> None:
        self._python = wanted.python
        self.constraints = [line for line in wanted.options if line.startswith("--constraint")]
        self._options = [line for line in wanted.options if line not in self.constraints]
        own = {**wanted.locked, **pins_in(wanted.requirements)}
        had = Version(wanted.had.removesuffix(".*"))
        bounds = (line for line, before in BOUNDS if had < Version(before))
        self._bounds = [line for line in bounds if own.get(package_name(line), "0") in Requirement(line).specifier]

    def release_date(self, line: str) -> datetime | None:
        """Return when a package was released; None if the index has no dates. Raises ChildFailed."""
        found = (one for one in self.resolve([line], {}, None, "--no-deps") if one["name"] == package_name(line))
        times = [wheel["upload-time"] for one in found for wheel in one.get("wheels", ()) if "upload-time" in wheel]
        return times[0] + _SLACK if times else None

    def resolve(self, lines: Iterable[str], kept: Mapping[str, str], date: datetime | None, more: str = "") -> Any:
        """Return the packages of a pylock.toml for requirements, as of a date. Raises ChildFailed."""
        entries = ", ".join(f"{{name = {json.dumps(name)}, version = {json.dumps(pin)}}}" for name, pin in kept.items())
        options = f"{more} --exclude-newer {date.isoformat()}" if date else more
        with tempfile.TemporaryDirectory(prefix="prime-init-") as name:
            (inputs := Path(name, "in")).mkdir()
            (inputs / "wanted.txt").write_text("\n".join((*self._options, *lines)), encoding="utf-8")
            (inputs / "options.txt").write_text(options)
            (inputs / "bounds.txt").write_text("\n".join(self._bounds))
            (inputs / "pylock.toml").write_text(f'lock-version = "1.0"\ncreated-by = "prime"\npackages = [{entries}]')
            text = children.output_of("python_pins", Path(name), {"PYTHON": self._python})
        return tomllib.loads(text).get("packages", ())

"""The packages of the dbt job that `prime init` writes: those of the repository, with a dbt that prime supports."""

from __future__ import annotations

import posixpath
import re
import shlex
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.version import Version

from agent.project import children
from agent.project.airflow.setups.declared import Declared, read_declared, with_version, without_version
from agent.project.airflow.setups.locks import LOCKS
from agent.project.airflow.setups.packages import LOGIN
from agent.project.airflow.setups.repository import Repository, joined
from agent.project.airflow.setups.setup import Line, Setup
from agent.project.airflow.versions import package_name, pins_in, requirement_of
from agent.project.airflow.yaml_texts import sequence
from agent.project.dbt_parts import PROJECT_FILE
from agent.util.text import listed

CORE: Final = "dbt-core"
SECOND: Final = "dbt-oss"  # a package of dbt 2
PLAIN: Final = "dbt"  # the package of dbt 2 that its makers recommend. Before 1.0, it had dbt Core
IN_JOB_MAX: Final = 6  # requirements in the config PACKAGES; more get a file
_PREFIX: Final = "dbt-"
_OLDEST: Final = Version("1.8")
_NEWEST: Final = Version("1.12")  # it reads vars.yml, and its installation needs more than a package index
_ADAPTERS: Final = "duckdb|postgres|snowflake|bigquery|redshift|databricks|spark|trino|athena|clickhouse|sqlserver"
_PROJECTS: Final = ("pyproject.toml", "Pipfile")
_REQUIREMENTS: Final = ("requirements.txt", "*requirements*.txt", "requirements/*.txt")
_NAMES_PLAIN: Final = (
    r"^dbt\s*([=<>~!\[;#]|$)",  # a line of requirements, of Poetry or of a Pipfile
    r"""["']dbt\s*\(?[=<>~!]""",  # a requirement with a version in pyproject.toml
    r"""^[\w.]*dependencies\s*=\s*\[[^\]]*["']dbt["']""",
)
_NAMES_DBT: Final = re.compile(rf"(?im)^[^#\n]*\bdbt[-_](core|oss|{_ADAPTERS})\b|^dbt[-_]|{'|'.join(_NAMES_PLAIN)}")


@dataclass
class Installation:
    """What a job needs for its packages.

    Attributes:
        sent: entries of its `files`.
        files: the texts of new ones.
        is_second: they install dbt 2.
    """

    config: dict[str, str]
    sent: list[str] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    is_second: bool = False


class DbtPackages:
    """The packages of the dbt project in a folder of a repository. Notes go to the repository.

    Attributes:
        adapter: the type of the warehouse, from the profile or else from the requirements; "" = not known.
    """

    def __init__(self, repository: Repository, folder: str, job: str, adapter: str) -> None:
        self._setup = Setup(repository, joined(folder, PROJECT_FILE), tool=_PREFIX)
        self._note = self._setup.note
        self._job = job
        self._has_vars_file = repository.has(joined(folder, "vars.yml"))
        self._python = self._own_python()
        self._declared = self._read()
        self._lines = list(self._declared.requirements)
        self.adapter = adapter if re.fullmatch(r"\w+", adapter) else self._declared_adapter()

    def _own_python(self) -> str:
        """Return the Python of a `.python-version`, if tasks can get it; "" = that of prime."""
        file = self._setup.beside(".python-version")
        found = re.search(r"(?m)^[^#\n]*?(3\.(\d+))", self._setup.repository.text(file))
        if found is None:
            return ""
        minor = int(found[2])
        if minor == sys.version_info.minor or (minor >= 10 and children.has_python(found[1])):
            return found[1]
        self._note(f"{file} requires Python {found[1]}, which is unavailable; dbt will use prime's Python")
        return ""

    def _read(self) -> Declared:
        """Read the nearest file that names dbt. The packages of a repository without one are for something else."""
        setup = self._setup
        root = setup.repository.root
        has_lock = setup.beside(*LOCKS)
        patterns = (*_PROJECTS, *_REQUIREMENTS) if has_lock else (*_REQUIREMENTS, *_PROJECTS)
        paths = (path for base in setup.bases for pattern in patterns for path in sorted((root / base).glob(pattern)))
        for path in paths:
            file = path.relative_to(root).as_posix()
            if _NAMES_DBT.search(setup.repository.searched(file)):
                setup.installs.append([Line("--requirement", file)])
                declared = read_declared(setup)
                declared.lock_for(self._python)
                return declared
        return Declared(is_one_file=False)

    def _declared_adapter(self) -> str:
        for line in self._lines:
            if found := re.fullmatch(rf"{_PREFIX}({_ADAPTERS})", package_name(line)):
                return found[1]
        if not self._asks_for_second():
            self._note(f"add your warehouse's adapter, such as dbt-postgres, to the packages in {self._job}")
        return ""

    def installation(self, required: object) -> Installation:
        """Choose the versions. required: the project's `require-dbt-version`."""
        if self._asks_for_second() or self._requires_second(required):
            return self._second_installation()
        self._drop_unsupported()
        if self.adapter and not any(package_name(line).startswith(self._adapter_package) for line in self._lines):
            self._lines.append(self._adapter_package)
        is_unchanged = self._lines == self._declared.requirements and bool(self._pin(CORE))
        core = self._core(self._required(required))
        others = [line for line in self._lines if package_name(line) != CORE]
        found = self._written([core, *others], is_unchanged=is_unchanged)
        if self._python:
            found.config["PYTHON"] = self._python
        elif "REQUIREMENTS" in found.config:  # dbt before 1.12 fails on a newer one
            found.config["PYTHON"] = ">=3.10,<3.14"
        return found

    def _requires_second(self, required: object) -> bool:
        """Return whether the project needs dbt 2, and the repository names no version."""
        return not self._bounds(CORE) and _is_second(self._required(required))

    def _second_installation(self) -> Installation:
        """Keep the repository's dbt 2. Its drivers are built in, and an adapter package would install dbt 1 over it."""
        names = set(map(package_name, self._lines))
        own = next((name for name in (SECOND, PLAIN) if name in names), CORE if self._bounds(CORE) else PLAIN)
        lines = [line for line in self._lines if package_name(line) == own or not _is_part_of_dbt(line)]
        if own not in names:
            lines.insert(0, f"{PLAIN}>=2")
        self._note(f"{self._job} runs dbt 2, for which prime's support is experimental")
        self._note("agents need internet access, because dbt 2 downloads its program and your warehouse's driver")
        found = self._written(lines, is_unchanged=lines == self._declared.requirements)
        found.is_second = True
        if self._python:
            found.config["PYTHON"] = self._python
        return found

    @property
    def _adapter_package(self) -> str:
        return package_name(_PREFIX + self.adapter)

    def _pin(self, package: str) -> str:
        return pins_in(self._lines).get(package) or self._declared.locked.get(package, "")

    def _bounds(self, package: str) -> SpecifierSet:
        """Return the versions of a package that the repository allows."""
        if pin := self._pin(package):
            return SpecifierSet(f"=={pin}")
        bounds = SpecifierSet()
        for line in self._lines:
            requirement = requirement_of(line)
            if requirement is not None and package_name(line) == package:
                bounds &= requirement.specifier
        return bounds

    def _drop_unsupported(self) -> None:
        """Give up the repository's versions if prime cannot run its dbt. They would not fit another one."""
        if not any(_is_old(self._bounds(package)) for package in (CORE, self._adapter_package)):
            self._drop_plain()
            return
        self._note(f"prime requires dbt {_OLDEST} or later, so the repository's older pins were ignored")
        others = [line for line in self._lines if package_name(line) not in (CORE, SECOND, PLAIN)]
        self._lines = [CORE, *map(without_version, others)]
        self._declared.locked = {}

    def _asks_for_second(self) -> bool:
        """Return whether an installation of the repository's requirements would get dbt 2."""
        names = set(map(package_name, self._lines))
        if SECOND in names or _is_second(self._bounds(CORE)):
            return True
        if PLAIN not in names:
            return False
        plain = self._bounds(PLAIN)
        has_own_core = bool(self._bounds(CORE))
        return _is_second(plain) or (not _is_old(plain) and not has_own_core)

    def _drop_plain(self) -> None:
        """Leave out the package `dbt` in any other case, because it would replace the files of dbt-core."""
        others = [line for line in self._lines if package_name(line) != PLAIN]
        if others != self._lines:
            self._note(f"the {PLAIN} package was left out of {self._job} because the task needs {CORE} instead")
            self._lines = others
            self._declared.locked.pop(PLAIN, None)

    def _required(self, written: object) -> SpecifierSet:
        """Return the bounds of `require-dbt-version`. dbt takes a list or commas, and `1.9.0` for `==1.9.0`."""
        parts = ",".join(map(str, sequence(written))).split(",")
        try:
            return SpecifierSet(",".join(re.sub(r"^\s*=?\s*(?=\d)", "==", part) for part in parts))
        except InvalidSpecifier:
            self._note(f"cannot parse `require-dbt-version`; check the dbt version in {self._job}")
            return SpecifierSet()

    def _core(self, required: SpecifierSet) -> str:
        """Return the requirement for dbt itself, and name its version in a note."""
        bounds = self._bounds(CORE)
        if _supported(bounds & required):
            bounds &= required
        elif required:
            self._note(f"dbt will reject the project until require-dbt-version allows the version in {self._job}")
        allowed = _supported(bounds)
        if not allowed:
            raise ValueError(f"no supported dbt version satisfies {CORE}{bounds}; update {self._declared.files[0]}")
        older = [version for version in allowed if version.minor < _NEWEST.minor]
        newest = max(older) if older and not self._has_vars_file else max(allowed)
        self._note_on_version(newest)
        if pin := self._pin(CORE):
            return f"{CORE}=={pin}"
        if self._has_vars_file:
            bounds &= f">=1.{newest.minor}"
        elif min(_allowed(bounds)) < _OLDEST:
            bounds &= f">={_OLDEST}"
        bounds &= f"<1.{newest.minor + 1}"
        return CORE + _shortest(bounds)

    def _note_on_version(self, version: Version) -> None:
        if pin := self._pin(CORE):
            self._note(f"the job runs dbt {pin}, as the repository does")
        else:
            self._note(f"{CORE} is not pinned, so the job uses the latest compatible version, up to 1.{version.minor}")
        if version.minor < _NEWEST.minor and not pin:
            self._note(
                f"dbt Labs no longer supports dbt 1.{version.minor}; "
                f"to use {_NEWEST}, which needs GitHub access to install, change the version in {self._job}"
            )
        if version.minor == _NEWEST.minor:
            self._note(f"agents need access to GitHub to install dbt {_NEWEST}")
        elif self._has_vars_file:
            self._note(f"vars.yml requires dbt {_NEWEST}; this version ignores it, so var() returns its default")

    def _written(self, lines: list[str], *, is_unchanged: bool) -> Installation:
        """Return a few requirements as config. Others need the repository's own file, or else a new one."""
        declared = self._declared
        locked = declared.locked
        lines = [with_version(line, pin) if (pin := self._locked_pin(line)) else line for line in lines]
        indirect = sorted(locked.keys() - map(package_name, lines))
        has_login = any(LOGIN.search(self._setup.repository.searched(file)) for file in declared.files)
        needs_file = any((indirect, declared.options, declared.paths, declared.sourced, has_login))
        if not needs_file and len(lines) <= IN_JOB_MAX:
            return Installation({"PACKAGES": " ".join(map(_word, lines))})
        has_own_versions = not locked or declared.files[0].endswith("uv.lock")
        is_complete = is_unchanged and declared.is_one_file and has_own_versions
        if is_complete and not any((has_login, declared.paths, declared.sourced)):
            return Installation({"REQUIREMENTS": declared.files[0]}, declared.files)
        return self._in_new_files(lines, [f"{name}=={locked[name]}" for name in indirect])

    def _locked_pin(self, line: str) -> str:
        return "" if pins_in([line]) else self._declared.locked.get(package_name(line), "")

    def _in_new_files(self, lines: list[str], constraints: list[str]) -> Installation:
        declared = self._declared
        folder = posixpath.dirname(self._job)
        file = f"{folder}/requirements.txt"
        files = {}
        lines = [*declared.options, *lines]
        if constraints:
            files[f"{folder}/constraints.txt"] = _text(constraints)
            lines.append("--constraint constraints.txt")
        files[file] = LOGIN.sub("", _text(lines))
        self._note(f"the packages in {declared.files[0]} were copied to {file}; keep the two in sync")
        if declared.sourced:
            self._note(f"add these packages to {file}, with their URL or path: {listed(declared.sourced)}")
        if any(map(LOGIN.search, lines)):
            cure = "write them as ${NAME}, and set NAME to a secret in the job's config"
            self._note(f"credentials were removed from the URLs in {file} because viewers can read it; {cure}")
        return Installation({"REQUIREMENTS": file}, [*files, *declared.paths], files)


def _allowed(bounds: SpecifierSet) -> list[Version]:
    """Return samples of the versions that bounds allow: those that they name, and both ends of each minor version."""
    samples = [f"{major}.{minor}.{patch}" for major in (0, 1, 2) for minor in range(22) for patch in (0, 99)]
    samples += (bound.version.removesuffix(".*") for bound in bounds if bound.operator != "===")
    return list(bounds.filter(map(Version, samples), prereleases=True))


def _shortest(bounds: SpecifierSet) -> str:
    """Return bounds with only the highest `>=` and the lowest `<`."""
    by_version = sorted(bounds, key=lambda bound: Version(bound.version.removesuffix(".*")))
    lower = [bound for bound in by_version if bound.operator == ">="]
    upper = [bound for bound in by_version if bound.operator == "<"]
    others = [bound for bound in by_version if bound.operator not in (">=", "<")]
    return ",".join(map(str, (*lower[-1:], *others, *upper[:1])))


def _supported(bounds: SpecifierSet) -> list[Version]:
    return [one for one in _allowed(bounds) if _OLDEST.release <= (one.major, one.minor) <= _NEWEST.release]


def _is_old(bounds: SpecifierSet) -> bool:
    return max(_allowed(bounds), default=_OLDEST) < _OLDEST


def _is_second(bounds: SpecifierSet) -> bool:
    return min(_allowed(bounds), default=_OLDEST).major >= 2


def _is_part_of_dbt(line: str) -> bool:
    name = package_name(line)
    return name in (CORE, SECOND, PLAIN) or re.fullmatch(rf"{_PREFIX}({_ADAPTERS})", name) is not None


def _word(line: str) -> str:
    """Return a requirement as one word of the config PACKAGES."""
    text = str(requirement_of(line) or line) if " " in line else line
    return shlex.quote(text) if " " in text else text


def _text(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)

"""Converts the lock files of Pipenv and Poetry, which uv cannot read, to requirements files.

Development packages are left out. Tasks get the result as assets, so they need neither tool.
"""

from __future__ import annotations

import hashlib
import json
import re
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final
from urllib.parse import urlsplit

from agent.jobspec.package_assets import CONSTRAINTS_ASSET, PINS_ASSET, PIPENV, POETRY
from agent.project.children import ChildFailed

POETRY_EXPORT: Final = "poetry self add poetry-plugin-export && poetry export -o requirements.txt"
_EXPORTS: Final = {PIPENV: "pipenv requirements > requirements.txt", POETRY: POETRY_EXPORT}
_PYPI: Final = frozenset({"pypi.org", "pypi.python.org", "www.pypi.org"})
_PYTHON_CLAUSE: Final = re.compile(r"(\^|~=?|[<>=!]=?)?\s*(\d+)(?:\.(\d+))?(\.\d+)?(?:\.\*)?")
_Table = Mapping[str, Any]


def pipenv_assets(text: str) -> dict[str, str]:
    """Return the assets that install the default packages of a Pipfile.lock. Raises ChildFailed."""
    try:
        return {PINS_ASSET: _file(_pipenv_pins(json.loads(text)))}
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise ChildFailed(f"{PIPENV} is not a valid lock file ({error!r})", hint="run `pipenv lock`") from None


def poetry_assets(text: str, pyproject: str) -> dict[str, str]:
    """Return the assets that install the main group of a poetry.lock, without extras. Raises ChildFailed."""
    try:
        packages = tomllib.loads(text).get("package", [])
        if all("groups" in package for package in packages):  # since Poetry 2
            return {PINS_ASSET: _file(_poetry_pins(packages))}
        return _constrained(packages, tomllib.loads(pyproject))
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        problem = f"{POETRY} or the pyproject.toml beside it is not valid ({error!r})"
        raise ChildFailed(problem, hint="run `poetry lock`") from None


def _pipenv_pins(lock: _Table) -> Iterator[str]:
    indexes = {source["name"]: source["url"] for source in lock["_meta"]["sources"]}
    default_index = next(iter(indexes), None)
    for name, package in lock["default"].items():
        index = package.get("index", default_index)
        is_from_pypi = index is None or urlsplit(indexes.get(index, "")).hostname in _PYPI
        if package.keys() & {"git", "hg", "svn", "path", "file"} or not is_from_pypi:
            raise _not_from_pypi(PIPENV, name)
        yield _requirement(name, package["version"], package.get("markers", ""))


def _poetry_pins(packages: Iterable[_Table]) -> Iterator[str]:
    for package in packages:
        if "main" not in package["groups"] or package.get("optional"):
            continue
        markers = package.get("markers", "")
        if not isinstance(markers, str):  # they differ by group
            markers = markers.get("main", "")
        if "source" in package:
            raise _not_from_pypi(POETRY, package["name"])
        yield _requirement(package["name"], f"=={package['version']}", markers)


def _constrained(packages: list[_Table], pyproject: _Table) -> dict[str, str]:
    """Return the assets for a Poetry 1 lock file, which does not say on which platforms each package is needed.

    uv therefore resolves the project's direct dependencies, with the locked versions as constraints.
    """
    packages = [package for package in packages if package.get("category") != "dev"]
    for package in packages:
        if "source" in package:
            raise _not_from_pypi(POETRY, package["name"])
    for name, count in Counter(package["name"] for package in packages).items():
        if count > 1:
            hint = f"run `poetry lock` with Poetry 2, or `{_EXPORTS[POETRY]}` and name that file instead"
            raise ChildFailed(f"{POETRY} has several versions of {name}, but not their markers", hint=hint)
    constraints = _file(_requirement(package["name"], f"=={package['version']}") for package in packages)
    digest = hashlib.sha256(constraints.encode()).hexdigest()  # repairs notice only edits of the file that a step names
    direct = _file(_direct_dependencies(pyproject))
    return {PINS_ASSET: f"-c {CONSTRAINTS_ASSET}  # {digest}\n{direct}", CONSTRAINTS_ASSET: constraints}


def _direct_dependencies(pyproject: _Table) -> Iterator[str]:
    for name, declared in pyproject["tool"]["poetry"]["dependencies"].items():
        for alternative in declared if isinstance(declared, list) else [declared]:
            keys = alternative if isinstance(alternative, dict) else {}
            if name == "python" or keys.get("optional"):
                continue
            platform = f"sys_platform == {keys['platform']!r}" if "platform" in keys else ""
            markers = filter(None, (keys.get("markers"), platform, _python_marker(keys.get("python", "*"))))
            extras = f"[{','.join(keys['extras'])}]" if keys.get("extras") else ""
            yield _requirement(name, extras, " and ".join(f"({marker})" for marker in markers))


def _python_marker(constraint: str) -> str:
    """Return the marker for a Poetry constraint on the Python version, such as `^3.9 || <3.7`."""
    alternatives = []
    for alternative in constraint.split("|"):
        clauses = []
        for operator, major, minor, patch in _PYTHON_CLAUSE.findall(alternative):
            version = f"{major}.{minor or 0}{patch}"
            if operator in ("^", "~="):
                clauses.append(f"python_full_version >= '{version}'")
            elif operator == "~":
                clauses.append(f"python_version == '{major}.{minor or 0}'")
            else:
                variable = "python_full_version" if patch else "python_version"
                comparison = "==" if operator in ("", "=") else operator
                clauses.append(f"{variable} {comparison} '{version}'")
        if clauses:
            alternatives.append(" and ".join(clauses))
    return " or ".join(alternatives)


def _requirement(name: str, suffix: str, markers: str = "") -> str:
    return f"{name}{suffix} ; {markers}" if markers else f"{name}{suffix}"


def _file(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _not_from_pypi(lock: str, name: str) -> ChildFailed:
    problem = f"{lock} gets {name} from Git, a path or a private index, which prime cannot convert"
    return ChildFailed(problem, hint=f"run `{_EXPORTS[lock]}`, and name that file instead")

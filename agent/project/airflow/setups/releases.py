"""The versions of Airflow and Python that a repository has, and those that its tasks get."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from typing import Final

from agent.project import children
from agent.project.airflow.setups.code import Code
from agent.project.airflow.setups.declared import Declared
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.setups.words import literal
from agent.project.airflow.versions import AIRFLOW, FALLBACKS, PYTHONS, RUNTIMES, package_name, pins_in, requirement_of
from prime._dag_contract import RELEASES

_VERSION: Final = r"([123]\.\d+(?:\.\d+)?)"
_LIKELY_PYTHONS: Final = (12, 13, 11, 10, 14)  # first those on which most providers and dbt releases run
_WITH_PYTHON_8: Final = r"airflow:(?:slim-)?2\.[0-8]\.()"  # or older. The pins of that time lack wheels for 3.12
_DEPLOYED: Final = rf"""(?i)(?:composer-[\d.]+-airflow-|airflow_?version["']?\s*[=:]\s*["']?){_VERSION}"""


def choose_airflow(setup: Setup, declared: Declared, code: Code, frozen: str) -> tuple[str, str]:
    """Return the version of Airflow that a project had, and the release to install. frozen: that of `pip freeze`."""
    own = frozen or pins_in(declared.requirements).get(AIRFLOW) or declared.locked.get(AIRFLOW, "")
    origin = "pip freeze" if setup.capture is None else "the capture"
    named = [(frozen, origin)] if frozen else _named(setup, declared, own)
    had, file = next(((found[1], file) for text, file in named if (found := re.match(_VERSION, text))), ("", ""))
    is_third = had[0] == "3" if had else code.imports("airflow.sdk") or code.imports("airflow.providers.standard")
    fallback = RELEASES[FALLBACKS["3" if is_third else "2"]]
    if not had:
        why = "the major version determines the logical date of each run"
        setup.note(f"no Airflow version was found; assumed {fallback} from the imports. Check this, because {why}")
        return fallback, fallback
    minor = ".".join(had.split(".")[:2])
    if minor not in RELEASES:
        setup.note(f"{file} specifies Airflow {had}, which prime does not support; pinned {fallback} instead")
        return had, fallback
    if own.startswith(f"{minor}."):
        version = own.partition("+")[0]
    elif any(f"constraints-{had}/" in line for line in declared.options):
        version = had
    else:
        version = RELEASES[minor]
    setup.note(f"{file} has Airflow {had}" + ("" if version == had else f"; pinned {version}"))
    return had, version


def _named(setup: Setup, declared: Declared, own: str) -> Iterator[tuple[str, str]]:
    """Yield the texts that can begin with a version of Airflow, each with its file, the most reliable first."""
    file = next(iter(declared.files), "a requirement")
    if setup.dockerfile or setup.installs:  # the project's packages replace those of the image
        yield own, file
    if setup.image is not None:
        tag = setup.image.text.partition("@")[0].rpartition(":")[2].replace("_", ".")
        runtime = re.match(r"(\d+)\.\d+\.\d", tag) if "runtime" in setup.image.text else None
        minor = RUNTIMES.get(int(runtime[1])) if runtime else None
        yield f"2.{minor}" if minor else tag.removeprefix("slim-"), setup.image.file
    yield own, file
    yield from (
        (line.partition("/constraints-")[2], file) for line in declared.options if line.count("/constraints-") > 1
    )
    for other in setup.nearest(r".*\.(tf|tfvars|ya?ml|json|sh)|Dockerfile.*|Makefile")[:500]:
        yield from ((version, other) for version in re.findall(_DEPLOYED, setup.repository.searched(other)))
    for line in declared.requirements:
        if package_name(line) == AIRFLOW and (found := requirement_of(line)):
            yield from ((one.version, file) for one in found.specifier if one.operator in ("==", ">=", "~="))
    yield from ((pins_in(lines).get(AIRFLOW, ""), other) for other, lines in declared.left_out.items())


def choose_python(setup: Setup, declared: Declared, airflow: str) -> str:
    """Return the version of Python for the tasks; "" = that of prime will do."""
    repository = setup.repository
    image = setup.image or literal("")
    version_file = setup.beside(".python-version")
    named = (
        (r"3\.(\d+)", literal(setup.capture.python if setup.capture else "", "the capture")),
        (r"python-?3\.(\d+)", image),
        (r"constraints-3\.(\d+)\.txt", literal("\n".join(declared.options), "a requirement")),
        (_WITH_PYTHON_8, image),
        (r"(?m)^[^#\n]*?3\.(\d+)", literal(repository.text(version_file), version_file)),
        (
            r"(?m)^(?:requires-python|python|python_version) *=[^<\w]+3\.(\d+)",
            literal("".join(map(repository.text, declared.files)), "pyproject.toml"),
        ),
        (r"(?:airflow:(?:slim-)?(?:2\.(?:9|1\d)|3)\.|runtime:(?:1[23]\.|3\.\d+-))()", image),
    )
    lowest, highest = PYTHONS[airflow[0]]
    minor = 0
    why = ""
    for pattern, source in named:
        if found := re.search(pattern, source.text):
            wanted = int(found[1] or (8 if pattern == _WITH_PYTHON_8 else 12))  # the defaults of these images
            minor = min(max(wanted, lowest), highest)
            why = f"{source.file} {'has' if found[1] else 'seems to have'} Python 3.{wanted}"
            break
    if minor and not _is_available(minor):
        why = f"{why}, but 3.{minor} is not available here"
        minor = 0
    if not minor:
        supported = [one for one in (sys.version_info.minor, *_LIKELY_PYTHONS) if lowest <= one <= highest]
        minor = next(filter(_is_available, supported), supported[0])
    if not why and minor == sys.version_info.minor:
        return ""
    setup.note(f"{why or 'no Python version was found'}; tasks use 3.{minor}")
    return f"3.{minor}"


def _is_available(minor: int) -> bool:
    return minor == sys.version_info.minor or children.has_python(f"3.{minor}")

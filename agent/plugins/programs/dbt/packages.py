"""Whether the packages that came with a dbt project are the declared ones, and `dbt deps` if they are not.

dbt keeps no record of what it has installed. The only evidence is the `version` in a package's project file, which
some authors never raise. A failure of `dbt deps` therefore ends the attempt only if the packages are certainly wrong.
"""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from prime._contract import NOT_INSTALLED

from ..reporting import Failure, say, warn

PROJECT_FILE: Final = "dbt_project.yml"
_LOCK_FILE: Final = "package-lock.yml"
_NEVER_RAISED: Final = frozenset({"0.0.1", "0.1.0", "1.0.0"})  # as in templates. dbt_utils 1.x still has 0.1.0
_VERSION: Final = r"[<>=]*\d+\.\d+\.\d+(-[\w.]+)?"
_DECLARES: Final = re.compile(r"""(?m)^[^#\n]*\bpackages["']?\s*:""")
_INSTALL_PATH: Final = re.compile(r"""(?m)^[^#\n]*\bpackages-install-path["']?\s*:\s*["']?([^"'#,}\n]+)""")
_Entries = Sequence[Mapping[str, Any]]


def install_packages(project: Path, scratch: Path, deps: Callable[..., None]) -> None:
    """Make the packages of a project the declared ones. Raises Failure.

    Args:
        scratch: the attempt's own folder. Packages outside of it are shared, and are only installed if there are none.
        deps: runs `dbt deps` with the given arguments, or raises Failure.
    """
    declared = _setting(project / "packages.yml", "packages") or _setting(project / "dependencies.yml", "packages")
    if not declared:
        return
    folder = project / str(_setting(project / PROJECT_FILE, "packages-install-path") or "dbt_packages")
    if not any(folder.glob(f"*/{PROJECT_FILE}")):
        deps()
    elif folder.resolve().is_relative_to(scratch):
        _update(project, folder, _entries(declared), deps)


def reinstall_packages(project: Path, scratch: Path, deps: Callable[..., None]) -> None:
    """Do as `install_packages` for dbt 2, which brings no YAML parser with which to compare the installed versions."""
    if not any(_DECLARES.search(_text(project / name)) for name in ("packages.yml", "dependencies.yml")):
        return
    named = _INSTALL_PATH.search(_text(project / PROJECT_FILE))
    folder = project / (named[1].strip() if named else "dbt_packages")
    if not any(folder.glob(f"*/{PROJECT_FILE}")):
        deps()
    elif folder.resolve().is_relative_to(scratch):
        try:
            _replace(folder, deps)
        except Failure as failure:
            reason = " ".join(str(failure).split())
            warn(f"warning: dbt runs with the packages in {folder.name}, which may be out of date ({reason})")


def _text(file: Path) -> str:
    return file.read_text("utf-8-sig", "replace") if file.is_file() else ""


def _update(project: Path, folder: Path, declared: _Entries, deps: Callable[..., None]) -> None:
    """Replace the packages in a folder if they differ from the declared ones."""
    lock = project / _LOCK_FILE
    locked = _entries(_setting(lock, "packages"))
    for entry in (*locked, *declared):
        _link_local(project, folder, entry)
    installed = {
        str(_setting(file, "name")): str(_setting(file, "version")) for file in folder.glob(f"*/{PROJECT_FILE}")
    }
    reason = f"{_LOCK_FILE} may not match the declared packages"
    proof = ""
    try:
        if locked:
            deps("--lock", "--quiet")  # needs the network only if the lock file is out of date
        proof = _proof(installed, locked, _entries(_setting(lock, "packages")))
        if reason := proof or next(_doubts(installed, locked or declared, complete=bool(locked)), ""):
            say(f"running dbt deps, because {reason}")
            _replace(folder, deps)
    except Failure as failure:
        cure = f"run `dbt deps` and apply the job again ({' '.join(str(failure).split())})"
        if proof:
            raise Failure(f"{folder.name} is out of date, because {proof}; {cure}", NOT_INSTALLED) from None
        warn(f"warning: dbt runs with the packages in {folder.name}, although {reason}; {cure}")


def _proof(installed: Collection[str], locked: _Entries, relocked: _Entries) -> str:
    """Return why the installed packages are certainly not the declared ones, else ""."""
    if _pins(relocked) != _pins(locked):
        return f"{_LOCK_FILE} does not match the declared packages"
    missing = [entry["name"] for entry in relocked if entry.get("name") and entry["name"] not in installed]
    return f"the package {missing[0]} is not installed" if missing else ""


def _doubts(installed: Mapping[str, str], entries: _Entries, *, complete: bool) -> Iterator[str]:
    """Yield how the installed versions seem to differ from a list. complete: it has the packages that these need."""
    for entry in entries:
        name = entry.get("name") or _guessed_name(entry)
        wanted = entry.get("version") or entry.get("revision")
        if name in installed and _contradicts(installed[name], wanted):
            yield f"the package {name} is at version {installed[name]}, not {wanted}"
    if len(installed) < len(entries) or (complete and len(installed) > len(entries)):
        yield f"the installed packages are {', '.join(sorted(installed))}, and the project needs {len(entries)}"


def _guessed_name(entry: Mapping[str, Any]) -> str:
    """Return the usual name of a package from the hub or from git. Older lock files do not have it."""
    source = str(entry.get("subdirectory") or entry.get("package") or entry.get("git") or entry.get("private"))
    return source.rstrip("/").rpartition("/")[2].removesuffix(".git").replace("-", "_")


def _contradicts(version: str, wanted: object) -> bool:
    """Return whether a package's own version is outside of a version, a range or a tag. A commit says nothing."""
    bounds = [str(bound).removeprefix("v") for bound in (wanted if isinstance(wanted, list) else [wanted])]
    if version in _NEVER_RAISED or not all(re.fullmatch(_VERSION, text) for text in (version, *bounds)):
        return False
    from dbt_common.semver import versions_compatible

    return not versions_compatible(version, *bounds)


def _link_local(project: Path, folder: Path, entry: Mapping[str, Any]) -> None:
    """Replace the copy of a local package by a link to its source, as `dbt deps` does, if the source is there."""
    source = (project / str(entry.get("local"))).resolve()
    name = _setting(source / PROJECT_FILE, "name") if "local" in entry else None
    if name and not source.is_relative_to(folder.resolve()):
        link = folder / str(name)
        if link.is_symlink():
            link.unlink()
        elif link.exists():
            shutil.rmtree(link)
        link.symlink_to(source)


def _replace(folder: Path, deps: Callable[..., None]) -> None:
    """Run `dbt deps`. It begins by emptying the folder, so the packages are put back if it fails."""
    with tempfile.TemporaryDirectory(dir=folder.parent) as aside:
        kept = folder.rename(Path(aside, "packages"))
        try:
            deps()
        except Failure:
            shutil.rmtree(folder, ignore_errors=True)
            kept.rename(folder)
            raise


def _pins(locked: _Entries) -> list[dict[str, Any]]:
    """Return the entries of a lock file without the key that only newer versions of dbt write."""
    return [{key: value for key, value in entry.items() if key != "name"} for entry in locked]


def _entries(packages: object) -> list[dict[str, Any]]:
    return [entry for entry in packages if isinstance(entry, dict)] if isinstance(packages, list) else []


def _setting(file: Path, key: str) -> Any:
    """Return a key of a YAML file, None if there is none. dbt itself reports a file that is not valid."""
    import yaml

    try:
        content = yaml.safe_load(file.read_bytes())
    except (FileNotFoundError, NotADirectoryError, yaml.YAMLError):
        return None
    return content.get(key) if isinstance(content, dict) else None

"""The private files that a project's Airflow has, and that its tasks get from secrets."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator
from typing import Final, NamedTuple

from agent.jobspec.files.airflow import SECRET_FILES_MAX
from agent.project.airflow.settings import is_secret
from agent.project.airflow.setups.environment import for_tasks
from agent.project.airflow.setups.layout import Layout
from agent.project.airflow.setups.repository import is_below
from agent.project.airflow.setups.sent import CODE, Sent, has_private_name
from agent.project.airflow.setups.setup import Mount, Setup, targets_in
from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX
from agent.util.mount_paths import target_problem
from agent.util.text import listed

_NAME_MAX: Final = 90  # characters, which leaves room for a number
_ENCODED: Final = "base64:"
_ENCODED_BYTES_MAX: Final = SECRET_BYTES_MAX * 57 // 77  # `base64` writes 57 bytes as a line of 77
_BINARY: Final = (".p12", ".pfx", ".jks", ".keytab", ".der")
_OF_A_KEY: Final = re.compile(r"(?i)service[-_]?account|key|cred|token|secret|\.(pem|pfx|jks)$")
_OF_AN_EXPORT: Final = re.compile(r"(?i)(variables|vars|connections|conns|airflow_settings)[^/]*$")


class _File(NamedTuple):
    """A private file. source: its path in the repository, which need not have it; "" = only Airflow has it."""

    target: str
    source: str


def choose_secret_files(setup: Setup, layout: Layout, sent: Sent) -> dict[str, str]:
    """Return the key `secret_files`, and add a step with the command for each secret."""
    chosen: dict[str, str] = {}
    for file in (*_of_mounts(setup, layout, sent), *_of_capture(setup, layout)):
        if file.target in chosen or file.target in layout.mounts:
            continue
        if problem := _problem(setup, file, len(chosen)):
            setup.note(f"the private file {file.target} is not available to tasks: {problem}")
            continue
        name = _secret_name(file.target, {*setup.env, *(one.removeprefix(_ENCODED) for one in chosen.values())})
        is_here = bool(file.source) and setup.repository.has(file.source)
        local = file.source if is_here else f"../{posixpath.basename(file.target)}"  # where Git cannot add it
        first = "" if is_here else f"copy it from your Airflow to {local}, and "
        command = f"prime secret set {name} < {shlex.quote(local)}"
        chosen[file.target] = name
        if _is_binary(setup, file):
            command = f"base64 < {shlex.quote(local)} | prime secret set {name}"
            chosen[file.target] = _ENCODED + name
        setup.steps.append(f"give tasks the file {file.target}: {first}run `{command}`")
    _note_other_paths(setup, layout, chosen)
    return chosen


def _of_mounts(setup: Setup, layout: Layout, sent: Sent) -> Iterator[_File]:
    """Yield the private files that a volume names, and those in a mounted folder that the code names."""
    for mount in (*setup.volumes, *setup.copies):
        if not mount.source:
            continue
        is_volume = mount in setup.volumes
        if is_volume and _is_absent_key(setup, mount):
            yield _File(mount.target, mount.source)
        sent.below(mount.source)
        for file in sorted(file for file in sent.private if is_below(file, mount.source)):
            (target,) = targets_in(file, [mount])
            is_own_volume = is_volume and (file == mount.source or has_private_name(f"{mount.source}/"))
            is_wanted = is_own_volume and not (_OF_AN_EXPORT.search(file) or file.endswith(CODE))
            if not sent.is_for_services(file) and (is_wanted or layout.is_named(posixpath.basename(target))):
                yield _File(target, file)


def _is_absent_key(setup: Setup, volume: Mount) -> bool:
    """Return whether a volume names a private file that no apply would find: `.env`, or a key that Git ignores."""
    name = posixpath.basename(volume.source)
    if name == ".env":
        return True
    if setup.repository.has(volume.source) or not posixpath.splitext(name)[1] or _OF_AN_EXPORT.search(name):
        return False
    variables = (name for name, one in setup.env.items() if one.text == volume.target)
    return has_private_name(volume.source) or any(map(_OF_A_KEY.search, (name, *variables)))


def _of_capture(setup: Setup, layout: Layout) -> Iterator[_File]:
    """Yield the key files that only the running Airflow has, such as those of a Kubernetes Secret."""
    for path, name in _unshown(setup, layout):
        assert setup.capture is not None
        if path in setup.capture.files and (is_secret(name, "") or _OF_A_KEY.search(posixpath.basename(path))):
            yield _File(path, "")


def _unshown(setup: Setup, layout: Layout) -> Iterator[tuple[str, str]]:
    """Yield the captured paths that tasks are given and that no mount has, each with what names it."""
    if setup.capture is None:
        return
    values = {one.text for one in for_tasks(setup).plain.values()}
    for path, name in (setup.capture.files | setup.capture.folders).items():
        is_given = path in values or name.rpartition(".")[0] in setup.capture.connections
        if is_given and not layout.shows(path):
            yield path, name


def _note_other_paths(setup: Setup, layout: Layout, chosen: dict[str, str]) -> None:
    paths = [f"{path} ({name})" for path, name in _unshown(setup, layout) if path not in chosen and path != "/tmp"]  # noqa: S108
    if paths:
        setup.note(f"your Airflow uses these paths; mount them, or create them on the agents: {listed(paths, 20)}")


def _problem(setup: Setup, file: _File, chosen: int) -> str:
    """Return why a file cannot come from a secret; "" = it can."""
    if chosen == SECRET_FILES_MAX:
        return f"airflow.secret_files is limited to {SECRET_FILES_MAX} files"
    if problem := target_problem(file.target):
        return f"{problem}, and add it to airflow.secret_files"
    path = setup.repository.root / file.source
    limit = _ENCODED_BYTES_MAX if _is_binary(setup, file) else SECRET_BYTES_MAX
    if path.is_file() and not 0 < path.stat().st_size <= limit:
        return f"expected 1 to {limit} bytes for a secret; put the file on the agents"
    return ""


def _is_binary(setup: Setup, file: _File) -> bool:
    text = setup.repository.searched(file.source) if file.source else ""
    return file.target.endswith(_BINARY) or "\0" in text or "\ufffd" in text


def _secret_name(path: str, taken: set[str]) -> str:
    """Return a free name for the secret of a file, such as SERVICE_ACCOUNT_JSON."""
    name = re.sub(r"\W+", "_", posixpath.basename(path), flags=re.ASCII).strip("_").upper()[:_NAME_MAX]
    if not name[:1].isalpha() or name.startswith("AIRFLOW_"):
        name = f"FILE_{name}"
    candidates = (name, *(f"{name}_{number}" for number in range(2, len(taken) + 3)))
    return next(one for one in candidates if one not in taken)

"""The folders of `airflow.keep` in an attempt: links to them, and the copies of applied files in them.

This runs as the task's user, so it can reach nothing that the task could not (docs/design/dags.md#kept-folders).
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import re
import shutil
import uuid
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from prime._contract import CACHE, KEPT, KEPT_MARK
from prime._dag_contract import DagDescription

from .. import environment
from ..reporting import Failure, job_folder, say, warn

STATE: Final = ".prime-applied.json"  # {"times": {folder: its apply}, "files": {path: digest of the applied file}}
LOCK: Final = ".prime-lock"
REPLACED: Final = ".prime-replaced"  # the last version of a task of each file that an apply has replaced
PICKLE: Final = "__pickle__"  # the key of a value that Airflow 2 has pickled
_NEW: Final = ".prime-new"


def check_mark(dag: DagDescription) -> None:
    """Raise Failure unless the attempt has the folder that earlier ones had. The first pod writes the mark."""
    if KEPT not in os.environ:
        return
    code = dag["exit_codes"]["failed"]
    terms = json.loads(os.environ[KEPT])
    mark = Path(terms["folder"], KEPT_MARK)
    try:
        if terms["is_new"]:
            write_durably(mark, terms["mark"])
        elif not mark.is_file() or mark.read_text() != terms["mark"]:
            cure = "mount the right volume; if it is gone for good, an admin runs `prime cluster move-keep`"
            raise Failure(f"airflow.keep: {mark.parent} is not the folder that earlier tasks had; {cure}", code)
    except OSError as error:
        raise Failure(f"airflow.keep: {mark.parent} cannot be used: {error}") from error


def updated(folders: Sequence[str]) -> Path | None:
    """Copy the applied files into the folders that last, and return the folder above them. Raises Failure."""
    if not folders:
        return None
    if KEPT not in os.environ:
        raise Failure("airflow.keep: this attempt has got no folder that lasts; apply the job again")
    terms = json.loads(os.environ[KEPT])
    root = Path(terms["folder"])
    try:
        with (root / LOCK).open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            _update(root, job_folder("in"), folders, terms["applied_ms"])
    except (OSError, ValueError) as error:
        raise Failure(f"airflow.keep: the folders in {root} cannot be prepared: {error}") from error
    return root


def link_folders(home: Path, folders: Sequence[str]) -> Path:
    """Without mounts, link to the folders that last, and return the project's folder. Raises Failure."""
    inputs = job_folder("in")
    if (root := updated(folders)) is None:
        return inputs
    try:
        if CACHE not in os.environ:  # a container, whose `in/` can belong to another user or consist of mounts
            environment.copy_inputs(inputs := home / ".project")
            os.chdir(inputs)
        for folder in folders:
            if (place := inputs / folder).exists():
                shutil.rmtree(place)
            place.parent.mkdir(parents=True, exist_ok=True)
            place.symlink_to(root / folder)
    except OSError as error:
        raise Failure(f"airflow.keep: the folders in {root} cannot be linked: {error}") from error
    return inputs


def lasting_paths(home: Path, inputs: Path, folders: Sequence[str]) -> Callable[[Any], Any]:
    """Return a function that gives the paths of kept files in a value their real folder.

    A path through the links of an attempt ends with it, and a task often passes one to the next.
    """
    real = {folder: str((inputs / folder).resolve()) for folder in folders}
    starts = "|".join(re.escape(str(one)) for one in (home, inputs, inputs.resolve()))
    links = re.compile(rf"(?:{starts})/(?:\./|[^/\s]+/\.\./)*({'|'.join(map(re.escape, real))})(?![\w.-])")
    return in_texts(links, lambda found: real[found[1]]) if folders else lambda value: value


def in_texts(pattern: re.Pattern[str], new: Callable[[re.Match[str]], str]) -> Callable[[Any], Any]:
    """Return a function that replaces a pattern in all texts of a value."""

    def replace(value: Any) -> Any:
        if isinstance(value, str):
            return pattern.sub(new, value)
        if isinstance(value, dict) and PICKLE not in value:  # a pickle has the length of each text
            return {key: replace(one) for key, one in value.items()}
        return [*map(replace, value)] if isinstance(value, list) else value

    return replace


def _update(root: Path, inputs: Path, folders: Sequence[str], applied_ms: int) -> None:
    """Bring the folders up to this apply, unless they have the files of a later one. A repetition is harmless."""
    before = (root / STATE).read_text() if (root / STATE).exists() else '{"times": {}, "files": {}}'
    state = json.loads(before)
    for folder in folders:
        if (inputs / folder).is_file():
            raise NotADirectoryError(f"{folder} is a file; keep the folder that it is in")
        if not (root / folder).exists():
            say(f"airflow.keep: created {folder} from the applied files")
            (root / folder).mkdir(parents=True)
            state["times"].pop(folder, None)
            state["files"] = {path: one for path, one in state["files"].items() if not path.startswith(f"{folder}/")}
        if (kept_ms := state["times"].get(folder, -1)) == applied_ms:
            continue
        old = {path: digest for path, digest in state["files"].items() if path.startswith(f"{folder}/")}
        new = {
            str(file.relative_to(inputs)): digest_of(file) for file in (inputs / folder).rglob("*") if file.is_file()
        }
        if applied_ms > kept_ms:
            _copy_changes(root, inputs, old, new)
            state["times"][folder] = applied_ms
            state["files"] = {path: digest for path, digest in state["files"].items() if path not in old} | new
        elif old != new:
            warn(f"warning: airflow.keep: {folder} has the latest deployment's files, which differ from this run's")
    if (after := json.dumps(state)) != before:
        write_durably(root / STATE, after)


def _copy_changes(root: Path, inputs: Path, old: Mapping[str, str], new: Mapping[str, str]) -> None:
    """Repeat in the folder what has changed between two applies. What a task has written is never deleted."""
    for path in old.keys() - new.keys():
        if digest_of(root / path) == old[path]:
            (root / path).unlink()
    for path in sorted(path for path, digest in new.items() if digest != old.get(path)):
        target = root / path
        if os.path.lexists(target) and digest_of(target) not in (old.get(path), new[path]):
            _set_aside(root, path)
        target.parent.mkdir(parents=True, exist_ok=True)
        (copy := root / _NEW).unlink(missing_ok=True)
        mode = 0o777 if os.access(inputs / path, os.X_OK) else 0o666
        with (inputs / path).open("rb") as source, os.fdopen(os.open(copy, os.O_WRONLY | os.O_CREAT, mode), "wb") as to:
            shutil.copyfileobj(source, to)
            to.flush()
            os.fsync(to.fileno())
        copy.replace(target)  # a task that runs now sees the old file or the new one


def _set_aside(root: Path, path: str) -> None:
    aside = root / REPLACED / path
    if aside.is_dir() and not aside.is_symlink():
        shutil.rmtree(aside)
    aside.parent.mkdir(parents=True, exist_ok=True)
    (root / path).replace(aside)
    warn(f"warning: airflow.keep: a deployment replaced {path}, which a task wrote; that version is now {aside}")


def digest_of(file: Path) -> str:
    """Return what identifies the content and the execute bit of a file; "" = it is no file."""
    if not file.is_file():
        return ""
    digest = hashlib.sha256(b"x" if file.stat().st_mode & 0o100 else b"-")
    with file.open("rb") as stream:
        while piece := stream.read(1 << 20):
            digest.update(piece)
    return digest.hexdigest()


def write_durably(file: Path, text: str) -> None:
    """Replace a file at once and durably. Other attempts may do the same."""
    new = file.with_name(f"{_NEW}-{uuid.uuid4().hex}")
    with new.open("w") as stream:
        stream.write(text)
        stream.flush()
        os.fsync(stream.fileno())
    new.replace(file)

"""How a repository runs Airflow today, read from its Dockerfile, compose file and the files of managed services.

Nothing here writes a file of the repository or runs its code. What is not understood gets a note with its line.
"""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from pathlib import Path

from agent.project.airflow.capture.content import Capture
from agent.project.airflow.secrets import checked
from agent.project.airflow.settings import is_for_tasks
from agent.project.airflow.setups import captured, compose, managed
from agent.project.airflow.setups.compose_files import CHOICE, chosen_files, existing_choice
from agent.project.airflow.setups.dockerfile import read_dockerfile
from agent.project.airflow.setups.environment import for_tasks
from agent.project.airflow.setups.repository import Repository, Unreadable, is_below, joined
from agent.project.airflow.setups.scripts import read_start
from agent.project.airflow.setups.setup import IMAGE, Mount, Setup
from agent.project.airflow.setups.words import read_variables

__all__ = ["Mount", "compose_secrets", "is_compose_file", "joined", "mounts_of", "read_setup"]


def read_setup(repository: Repository, dags: str, compose_file: str = "", capture: Capture | None = None) -> Setup:
    """Return the set-up of a folder of DAG files. A capture decides whatever it has. Raises Unreadable."""
    setup = Setup(repository, dags, capture=capture)
    service = compose.Compose(repository, compose_file) if compose_file else _service(setup)
    if service is None or not service.read_build(setup):
        _read_nearest_dockerfile(setup)
    if service is None or setup.is_astro:
        setup.env |= read_variables(repository, setup.beside(".env"))
    if service is not None:
        service.read(setup)
    elif setup.image is None:
        setup.env.pop("AIRFLOW_HOME", None)  # a folder of somebody's computer
        setup.usual_home = managed.named_home(setup)
    read_start(setup)
    managed.read_managed(setup)
    for file in setup.nearest(r"\.env"):  # it is never sent, so `load_dotenv()` would find nothing
        if any(is_below(file, one.source) for one in (*setup.copies, *setup.volumes)):
            setup.env = read_variables(repository, file, {}) | setup.env
    if capture is not None:
        captured.take_capture(setup, capture)
        return setup
    for file in setup.nearest(r"\.env.*|.*\.env"):
        names = re.findall(r"(?m)^(?:export )?(AIRFLOW__\w+)=", repository.searched(file))
        if unset := [name for name in names if is_for_tasks(name) and name not in setup.env]:
            setup.note(f"if Airflow uses the settings in {file}, add them to airflow.env: {', '.join(unset)}")
    return setup


def is_compose_file(name: str, text: str) -> bool:
    """Return whether a file is for Compose, and no export of Airflow. COMPOSE_FILE can name any file."""
    if re.fullmatch(compose.NAME, name):
        return "services" in text or "include" in text
    return bool(re.search(r"(?m)^services:", text) and re.search(r"\b(image|build|extends):", text))


def compose_secrets(root: Path, file: str) -> tuple[dict[str, str], list[str], list[str]]:
    """Return the secrets that `prime init` names for a compose file below a folder, the errors, and notes."""
    repository = Repository(root)
    try:
        secrets = for_tasks(read_setup(repository, next(iter(repository.dag_folders), "dags"), file)).secret
    except Unreadable as error:
        return {}, [str(error).replace(f"{file}:", "line ", 1)], []
    values, errors = checked((name, name, one.full) for name, one in secrets.items() if one.full)
    notes = [f"{name} has no known value; use `prime secret set`" for name, one in secrets.items() if not one.full]
    return values, errors or ([] if values else ["expected an Airflow service with secrets"]), notes


def mounts_of(root: Path, dags: str) -> list[Mount]:
    """Return what the compose file of a folder of DAGs mounts; nothing if it cannot be read."""
    setup = Setup(Repository(root), dags)
    try:
        if (service := _service(setup)) is not None:
            service.read(setup)
    except Unreadable:
        return []
    return setup.volumes


def _service(setup: Setup) -> compose.Compose | None:
    """Return the compose file that the user has chosen, or else the nearest that runs Airflow. Raises Unreadable."""
    repository = setup.repository
    files = sorted(setup.nearest(compose.NAME), key=lambda file: "override" in file)  # Astronomer has only that one
    folders = dict.fromkeys((".", *map(posixpath.dirname, files[:1])))
    chosen = []
    for folder in folders:
        chosen += existing_choice(repository, chosen_files(repository, folder))[:1]
    for file in (*chosen, *files):
        found = compose.Compose(repository, file)
        setup.compose_parts |= found.files
        if found.parts:
            _note_other_files(setup, found, files)
            return found
        if file in chosen:
            setup.note(f"{CHOICE} names {file}, which has no Airflow service, so it is ignored")
    return None


def _note_other_files(setup: Setup, taken: compose.Compose, files: list[str]) -> None:
    """Name each further compose file for Airflow, with the command that reads it. One of them can be production's."""
    seen = set(taken.files)
    for file in files:
        if file in seen:
            continue
        try:
            other = compose.Compose(setup.repository, file)
        except Unreadable as error:
            setup.note(f"cannot read another Airflow compose file: {error}")
            continue
        seen |= other.files
        if other.parts or other.changes(taken):
            choice = other.merged if other.is_whole else [taken.file, file]
            variable = f"{CHOICE}={shlex.quote(os.pathsep.join(choice))}"
            what = "settings" if setup.capture is None else "mounts"
            again = f"run `{variable} prime init`" if setup.capture is None else f"repeat this command with {variable}"
            setup.note(
                f"the {what} come from {' and '.join(taken.merged)}, and {file} is ignored. To use it, delete "
                f"the created files and {again}"
            )
    setup.compose_parts |= seen


def _read_nearest_dockerfile(setup: Setup) -> None:
    """Read the nearest Dockerfile that starts from an image of Airflow. Its context has the files that it copies."""
    repository = setup.repository
    for file in setup.nearest(r"(?i)Dockerfile.*|.*\.Dockerfile"):
        if re.search(rf"(?im)^\s*(FROM|ARG) .*({IMAGE.pattern})", text := repository.searched(file)):
            copied = re.findall(r"(?im)^\s*COPY (?:--\S+ )*(\S+)", text)
            contexts = (posixpath.dirname(file) or ".", *setup.bases)
            setup.context = max(contexts, key=lambda one: sum(repository.has(joined(one, path)) for path in copied))
            setup.dockerfile = file
            read_dockerfile(setup, {})
            return

"""A set-up whose guesses give way to the capture of its running Airflow."""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Iterable
from typing import Final

from agent.project.airflow.capture.content import Capture
from agent.project.airflow.capture.values import (
    authority_variables,
    environment_of,
    identity_variables,
    withheld_settings,
)
from agent.project.airflow.settings import EXECUTOR, is_passed_on
from agent.project.airflow.setups.repository import Repository, is_below, joined
from agent.project.airflow.setups.setup import Mount, Setup, targets_in
from agent.project.airflow.setups.words import Value, literal
from agent.util.mount_paths import target_problem
from agent.util.text import listed

SOURCE: Final = "the capture"  # the file of its values
NAMES_SHOWN: Final = 30
_DEFAULT_EXECUTORS: Final = {"2": "SequentialExecutor", "3": "LocalExecutor"}


def dag_folder(repository: Repository, capture: Capture) -> str:
    """Return the folder of a repository that has most of the DAG files that Airflow runs."""
    return max(repository.dag_folders, key=lambda folder: _places(repository, folder, capture).total())


def take_capture(setup: Setup, capture: Capture) -> None:
    """Replace the variables and the folders that a repository suggests by those of a capture."""
    guessed_home = setup.home
    setup.replaced_env = setup.env
    _take_variables(setup, capture)
    if problem := target_problem(capture.home):
        setup.note(f"tasks use {guessed_home}, because the captured Airflow home cannot be mounted: {problem}")
        setup.usual_home = guessed_home
    else:
        setup.usual_home = capture.home
        setup.copies = _moved(setup.copies, guessed_home, capture.home)
        setup.volumes = _moved(setup.volumes, guessed_home, capture.home)
    for name, folder in (("DAGS", capture.dags_folder), ("PLUGINS", capture.plugins_folder)):
        path = _below(folder, capture.home, setup.home)
        if not target_problem(path):
            setup.env[f"AIRFLOW__CORE__{name}_FOLDER"] = literal(path, SOURCE)
    _place_dags(setup, capture)
    if capture.settings.get("secrets.backend"):
        setup.note("Airflow's secrets backend was not captured; tasks query it, so agents need access to it")


def _take_variables(setup: Setup, capture: Capture) -> None:
    """Keep only the repository's variables that a start script exports. `exec` does not run that script."""
    plain, secret = environment_of(capture)
    guessed = {name: one for name, one in setup.env.items() if name not in capture.environment}
    setup.env = {name: one for name, one in guessed.items() if name in setup.exported}
    if EXECUTOR in setup.env and plain.get(EXECUTOR) == _DEFAULT_EXECUTORS[capture.airflow[0]]:
        del plain[EXECUTOR]  # the capture has it even if nothing sets it
    setup.env |= {name: literal(value, SOURCE) for name, value in plain.items()}
    setup.env |= {name: Value(f"${{{name}}}", value, SOURCE) for name, value in secret.items()}
    if path := capture.environment.get("PYTHONPATH"):
        setup.env["PYTHONPATH"] = literal(path, SOURCE)
    dropped = [name for name in guessed if is_passed_on(name) and name not in (*setup.env, *capture.left_out)]
    if dropped:
        names = listed(sorted(dropped), NAMES_SHOWN)
        setup.note(f"these repository variables are omitted, because your Airflow does not set them: {names}")
    if withheld := withheld_settings(capture):
        setup.note(
            "these changed settings are omitted, because prime replaces them or they configure logging, telemetry, "
            f"lineage or authentication; add any that tasks need to airflow.env: {', '.join(withheld)}"
        )
    if names_of_identity := identity_variables(capture):
        setup.note(
            f"Airflow uses a cloud identity ({', '.join(names_of_identity)}); give the agents or task pods "
            "an identity with the same permissions"
        )
    if names_of_authorities := ", ".join(authority_variables(capture)):
        setup.note(f"tasks do not get {names_of_authorities}; if they need private CAs, install those on the agents")


def _below(path: str, old: str, new: str) -> str:
    """Return a path after a folder has moved."""
    return joined(new, posixpath.relpath(path, old)) if is_below(path, old) else path


def _moved(mounts: Iterable[Mount], old: str, new: str) -> list[Mount]:
    return [one._replace(target=_below(one.target, old, new)) for one in mounts]


def _places(repository: Repository, folder: str, capture: Capture) -> Counter[str]:
    """Count the captured DAG files by the path at which Airflow has a folder of the repository."""
    own = {posixpath.relpath(file, folder) for file in repository.below(folder)}
    places: Counter[str] = Counter()
    for file in {dag.file for dag in capture.dags.values()}:
        parts = file.split("/")
        cuts = (at for at in range(1, len(parts)) if "/".join(parts[at:]) in own)
        if (cut := next(cuts, None)) is not None:
            places["/".join(parts[:cut])] += 1
    return places


def _place_dags(setup: Setup, capture: Capture) -> None:
    """Show the DAG files where Airflow has them, also if it gets them by git-sync or from a bucket."""
    folder = setup.env.get("AIRFLOW__CORE__DAGS_FOLDER")
    if folder is None:
        return
    found = (
        _below(path, capture.home, setup.home)
        for path, _ in _places(setup.repository, setup.dags, capture).most_common()
    )
    target = next((path for path in found if is_below(path, folder.text)), "")
    mounts = (*setup.copies, *setup.volumes)
    shown = list(targets_in(setup.dags, mounts))
    if not target:  # the capture names none of its files
        is_supplied = any(is_below(path, folder.text) for path in shown)
        if is_supplied or any(is_below(one.target, folder.text) for one in mounts):
            return
        target = folder.text
    if target in shown:
        return
    top = target.removesuffix(f"/{setup.dags}")
    is_clone = top not in (target, setup.home) and not target_problem(top)
    if not mounts and not is_clone and target == folder.text:
        return  # the home gets all files, and the DAGs their folder
    setup.copies = [one for one in setup.copies if not _is_replaced(setup, one, target)]
    setup.volumes = [one for one in setup.volumes if not _is_replaced(setup, one, target)]
    setup.volumes.append(Mount(".", top) if is_clone else Mount(setup.dags, target))


def _is_replaced(setup: Setup, mount: Mount, target: str) -> bool:
    """Return whether a mount has the DAG files at another place, or other files at theirs."""
    is_at_their_place = is_below(target, mount.target) and not is_below(setup.home, mount.target)
    return mount.source == setup.dags or is_at_their_place

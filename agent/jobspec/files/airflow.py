"""The reader of the key `airflow` of a namespace (docs/design/dags.md)."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from agent.jobspec.file_entries import normal_entry, place_of
from agent.jobspec.files.kept_folders import is_within, read_folders
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import shorten
from agent.util.mount_paths import MOUNTS_MAX, target_problem
from prime._dag_contract import BASE64, CONNECTION, VARIABLE, secret_of_file, source_of

HOME: Final = "/opt/airflow"
SECRET_FILES_MAX: Final = 50  # P12
_SECRET_NAME: Final = re.compile(r"[A-Za-z_]\w{0,99}", re.ASCII)
_ALWAYS_TRUE: Final = {
    "exact_context": (
        "DAGs always get Airflow's context",
        "check code that reads dag_run.run_type, or `ds` in an Airflow 3 run on assets "
        "(docs/reference/airflow.md#the-task-context)",
    ),
    "deadlines": ("the callbacks of missed deadlines are always called", "remove any deadline that you do not want"),
    "hold_future_runs": ("a run that is triggered for the future always waits", "trigger runs without a future date"),
}
"""The keys that only name the default. Each has the reason, and what to do instead of setting it to false."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AirflowConfig:
    """The DAG files of a namespace, and what they need. Relative paths start at the folder of `optimus.yaml`.

    Attributes:
        dags, plugins: with mounts these are absolute paths, as tasks see them.
        keep: the folders that last between tasks and runs; None = the project does not have the key.
        scratch: patterns of the files that a task may change although they do not last.
        mounts: for each path that tasks see, its source in the project. A mount comes before those inside it.
            Empty: the project does not have the key.
        home: AIRFLOW_HOME, if there are mounts.
        image: has Airflow and all packages, and runs the import and the tasks.
        queues: the `queue` of a task counts.
        external_assets: the names or URIs of assets that accept events from the REST API, in addition to those without
            a producer.
        workspace: the default of `behavior.workspace` for its DAGs; None = the project does not have the key.
        shared_home: the tasks of a run with a workspace have one copy of the home and the mounts.
        secret_files: for each path that tasks see, the name of the secret with its content. BASE64 can precede it.
        upgraded_from: the version of Airflow for which its DAGs were written, if tasks get another.
    """

    dags: str
    requirements: str
    python: str = ""
    plugins: str = ""
    files: tuple[str, ...] = ()
    env: dict[str, str] = field(default_factory=dict)
    keep: tuple[str, ...] | None = None
    scratch: tuple[str, ...] = ()
    mounts: dict[str, str] = field(default_factory=dict)
    home: str = HOME
    image: str = ""
    queues: bool = False
    external_assets: tuple[str, ...] = ()
    workspace: bool | None = None
    shared_home: bool = False
    secret_files: dict[str, str] = field(default_factory=dict)
    upgraded_from: str = ""

    @property
    def secrets_of_files(self) -> set[str]:
        """The names of the secrets in `secret_files`."""
        return {*map(secret_of_file, self.secret_files.values())}

    @property
    def entries(self) -> tuple[str, ...]:
        """The `files` of its jobs. None of them is inside another."""
        if not self.mounts:
            return outermost((self.dags, self.requirements, self.plugins, *self.files))
        sent = (source for source in self.mounts.values() if source not in (self.keep or ()))
        return outermost((*sent, self.requirements, *self.files))

    @property
    def packages(self) -> dict[str, str]:
        """The config with which its requirements are installed."""
        return {"REQUIREMENTS": self.requirements, **({"PYTHON": self.python} if self.python else {})}

    @property
    def dag_sources(self) -> tuple[str, ...]:
        """The paths of the project that make up the folder of the DAGs."""
        inside = (source for target, source in self.mounts.items() if is_within(target, self.dags))
        return outermost((self.source_of(self.dags), *(one for one in inside if not self.is_kept(one))))

    def source_of(self, path: str) -> str:
        """Return where the project has a path that tasks see; "" = no mount has it."""
        return source_of(self.mounts, path)

    def is_kept(self, source: str) -> bool:
        """Return whether a path of the project is in a folder that lasts."""
        return any(is_within(source, folder) for folder in self.keep or ())


def outermost(given: Iterable[str]) -> tuple[str, ...]:
    """Return the paths that are neither empty nor inside another."""
    paths = dict.fromkeys(filter(None, given))
    if "." in paths:
        return (".",)
    return tuple(path for path in paths if not any(path.startswith(f"{other}/") for other in paths))


def read_airflow(reader: Reader) -> AirflowConfig:
    """Read the keys below `airflow`."""
    from agent.jobspec.files.instance import read_config  # imported late: most commands need no reader of jobs

    home = _target(reader, "home", reader.string("home", HOME))
    image = reader.string("image", "")

    def folder(key: str, text: str) -> str:
        if text and reader.has("mounts"):
            return posixpath.normpath(posixpath.join(home, text))
        return _place(reader, key, text)

    if image:
        requirements = reader.string("requirements", "")
    else:
        requirements = reader.required("requirements", "the requirements file that pins the Airflow version")
    config = AirflowConfig(
        dags=folder("dags", reader.required("dags", "the DAG folder")),
        requirements=_place(reader, "requirements", requirements),
        python=reader.string("python", ""),
        plugins=folder("plugins", reader.string("plugins", "")),
        files=tuple(_place(reader, "files", text) for text in reader.strings("files")),
        env=read_config(reader, "env"),
        keep=read_folders(reader, "keep") if reader.has("keep") else None,
        scratch=reader.strings("scratch"),
        mounts=_mounts(reader),
        home=home,
        image=image,
        queues=reader.boolean("queues", False),
        external_assets=reader.strings("external_assets"),
        workspace=reader.boolean("workspace", False) if reader.has("workspace") else None,
        shared_home=reader.boolean("shared_home", False),
        secret_files=_secret_files(reader),
        upgraded_from=reader.string("upgraded_from", ""),
    )
    for key, (reason, cure) in _ALWAYS_TRUE.items():
        if not reader.boolean(key, True):
            reader.problem(key, f"cannot be false, because {reason}", hint=f"remove the key, and {cure}")
    if config.workspace and "WORKSPACE" in config.env:
        reader.problem("workspace", "sets WORKSPACE, which `env` also defines; rename your variable")
    if config.shared_home and not config.workspace:
        reader.problem("shared_home", "needs `workspace: true`, because the shared home is in the run's workspace")
    _check_kept_code(reader, config)
    if reader.has("mounts"):
        _check_mounts(reader, config)
        _check_secret_files(reader, config)
    else:
        for key in filter(reader.has, ("home", "image", "shared_home", "secret_files")):
            reader.problem(key, f"requires `mounts`, such as {{{home}/dags: dags}}")
    reader.close()
    return config


def _place(reader: Reader, key: str, text: str) -> str:
    try:
        return (place_of(normal_entry(text)) or ".") if text else ""
    except ValueError:
        reader.problem(key, f"expected a path inside the project folder, got {shorten(text)}")
        return ""


def _target(reader: Reader, key: str, text: str) -> str:
    if problem := target_problem(path := text.rstrip("/")):
        reader.problem(key, problem)
    return path


def _mounts(airflow: Reader) -> dict[str, str]:
    given = airflow.string_map("mounts")
    mounts = dict[str, str]()
    if len(given) > MOUNTS_MAX:
        airflow.problem("mounts", f"expected at most {MOUNTS_MAX} mounts, got {len(given)}; mount a parent folder")
        given = dict([*given.items()][:MOUNTS_MAX])
    for key, source in given.items():
        reader = airflow.child("mounts")
        if (target := _target(reader, key, key)) in mounts:
            reader.problem(key, f"{target} is listed twice")
        if not source:
            reader.problem(key, "expected a file or folder in the project, or a folder listed in airflow.keep")
        mounts[target] = _place(reader, key, source)
    return dict(sorted(mounts.items()))


def _secret_files(airflow: Reader) -> dict[str, str]:
    given = airflow.string_map("secret_files")
    if len(given) > SECRET_FILES_MAX:
        airflow.problem("secret_files", f"expected at most {SECRET_FILES_MAX} files, got {len(given)}")
        return {}
    for path, text in given.items():
        reader = airflow.child("secret_files")
        name = secret_of_file(text)
        if problem := target_problem(path):
            reader.problem(path, problem)
        elif not _SECRET_NAME.fullmatch(name):  # the text is not quoted, because it may be the key itself
            reader.problem(path, f"expected a secret name, such as KEY_FILE or {BASE64}KEY_FILE")
        elif name.startswith((VARIABLE, CONNECTION)):
            reader.problem(path, f"{name} is a Variable or a Connection; use a separate secret for the file")
    return dict(sorted(given.items()))


def _check_secret_files(reader: Reader, config: AirflowConfig) -> None:
    for path in config.secret_files:
        others = (config.home, config.dags, config.plugins, *config.mounts, *config.secret_files.keys() - {path})
        if path in config.mounts:
            reader.problem(
                "secret_files",
                f"{path} is also a mount; remove it from `mounts`, because viewers can read mounted files",
            )
        elif inside := [other for other in others if is_within(other, path)]:
            reader.problem("secret_files", f"expected a file path, got {path}, which contains {inside[0]}")


def _check_kept_code(reader: Reader, config: AirflowConfig) -> None:
    paths = (config.source_of(config.dags), config.source_of(config.plugins), config.requirements)
    for folder in config.keep or ():
        if code := [path for path in paths if is_within(path, folder)]:
            why = f"{folder} would include {code[0]}, which must come from the deployed code"
            reader.problem("keep", f"{why}; use a separate data folder, such as {folder}/data")


def _check_mounts(reader: Reader, config: AirflowConfig) -> None:
    for key, path in (("dags", config.dags), ("plugins", config.plugins)):
        inside = (source for target, source in config.mounts.items() if is_within(target, path))
        is_covered = any(is_within(path, target) for target in config.mounts)
        if path and not is_covered and all(map(config.is_kept, inside)):
            reader.problem(key, f"nothing is mounted at {path}; add it to `mounts`")
    for folder in config.keep or ():
        if not any(source == "." or is_within(folder, source) for source in config.mounts.values()):
            reader.problem("keep", f"{folder} is not mounted; add `{config.home}/{folder}: {folder}` to `mounts`")
    if config.is_kept(config.source_of(config.home)):
        reader.problem("keep", f"{config.home} is Airflow's home, which cannot persist; list folders inside it")
    for target, source in config.mounts.items():
        above = config.source_of(posixpath.dirname(target))
        if config.is_kept(above) and source != f"{above}/{posixpath.basename(target)}":
            reader.problem("mounts", f"{target} is inside the kept folder {above}; move {source} there")

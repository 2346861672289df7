"""The readers of the project file, which is `optimus.yaml` or `prime.yaml`, and of the file with its window presets."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from agent.jobspec.errors import Position, Problem, Severity
from agent.jobspec.files.airflow import AirflowConfig, read_airflow
from agent.jobspec.files.edition_key import check_edition
from agent.jobspec.files.node_reader import CHARACTERS, RETRIES_MAX, Reader, Reading
from agent.jobspec.files.pools import POOL_PREFIX, pools_of
from agent.jobspec.files.unexpanded import plain_values
from agent.jobspec.project_files import PRIME_FILE
from agent.jobspec.timing import duration
from agent.jobspec.yaml_document import NULL_WORDS, Entry, MappingNode, Problems, Scalar, compose, kind_of, shorten
from prime._habits import equivalent

if TYPE_CHECKING:
    from agent.jobspec.jobspec import WindowSpec

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_\-.]{0,219}")
_NAME_EXPECTED = f"a name of 1 to 220 {CHARACTERS}"
_COUNT = re.compile(r"[0-9]{1,3}")
KEEP_LOGS: Final = "logs.keep"  # how long agents keep the output of a project's runs
POKE_INTERVAL: Final = "dependency.poke_interval"  # the time between two requests of an http dependency
RETRY_COUNT: Final = "retry.count"  # the retries of jobs without `behavior.retry`
RETRY_DELAY: Final = "retry.delay"  # the time between them
BIGQUERY_PROJECT: Final = "bigquery.default_project"  # gives the tables of `sql` tasks their `bq2bq` names too
SCHEDULER: Final = "scheduler"  # who runs the schedules of new jobs
EXTERNAL: Final = "external"  # another scheduler, until they are enabled here
SCHEDULERS: Final = ("prime", EXTERNAL)
DURATIONS: Final = (KEEP_LOGS, POKE_INTERVAL, RETRY_DELAY)
_DOTTED_SETTINGS: Final = (*DURATIONS, RETRY_COUNT)  # no variable has such a name by chance
_OF_PROJECT: Final = ("check_passwords", "password_exemptions", "preset_path")  # keys directly below `project`
_NOTES: Final = {"namespaces[].datastore": "has no effect; prime runs jobs and does not create tables"}
_LOCK_FILES: Final = ("poetry.lock", "Pipfile.lock", "pylock.toml")
_UV_FILES: Final = ("pyproject.toml", "uv.lock")
JOBS: Final = "jobs"  # the key of a prime.yaml's inline jobs, and the default folder of its other jobs
MAIN: Final = "main"  # the default namespace of a prime.yaml
_NO_INLINE_JOBS: Final = f"only {PRIME_FILE} can contain jobs; rename this file"


@dataclass(frozen=True, slots=True, kw_only=True)
class NamespaceConfig:
    """A namespace with its config and variables. Paths are relative to the project file.

    Attributes:
        job_path: its job folder; "" = it has only DAG files.
        requirements: the file that lists the packages of its Python functions; "" = none.
        has_inline_jobs: it is the first namespace of a prime.yaml.
        has_default_path: its `job_path` was not set, so the folder does not have to exist.
    """

    name: str
    job_path: str
    airflow: AirflowConfig | None = None
    config: dict[str, str] = field(default_factory=dict)
    variables: dict[str, str] = field(default_factory=dict)
    requirements: str = ""
    has_inline_jobs: bool = False
    has_default_path: bool = False

    @property
    def paths(self) -> tuple[str, ...]:
        """The folders that define its jobs."""
        return tuple(filter(None, (self.job_path, *(self.airflow.dag_sources if self.airflow else ()))))


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectConfig:
    """The content of a project file. Values keep their source text; `config` and `variables` are free-form.

    Attributes:
        has_edition: it sets `edition`, or is a prime.yaml, in which 0.30.0 requires that key.
        inline_jobs: the entries of `jobs` in a prime.yaml. They are only lowered when a command needs the jobs.
    """

    version: int
    name: str
    host: str = ""
    log_level: str = ""
    config: dict[str, str] = field(default_factory=dict)
    variables: dict[str, str] = field(default_factory=dict)
    preset_path: str = ""
    password_exemptions: tuple[str, ...] = ()
    namespaces: tuple[NamespaceConfig, ...] = ()
    auth: dict[str, str] = field(default_factory=dict, repr=False)  # credentials: not shown in logs
    has_edition: bool = False
    inline_jobs: Mapping[str, Entry] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class WindowPreset:
    """A window that jobs can name."""

    name: str
    description: str = ""
    window: WindowSpec


def parse_project(text: str, file: str) -> tuple[ProjectConfig | None, tuple[Problem, ...]]:
    """Parse a project file. Return the project and all problems; raises nothing.

    The project is None exactly if there is an error.

    Args:
        text: the content of the file.
        file: its name, which decides whether it can have the short forms of a prime.yaml.
    """
    problems = Problems()
    reader = Reader.of_document(compose(text, file, problems), file, Reading(problems, _NOTES))
    project = read_project(reader, is_prime_file=file == PRIME_FILE)
    return None if problems.refused else project, problems.listed()


def project_positions(text: str, file: str) -> dict[str, Position]:
    """Return the place of every value of a project file, by the path of its key. Raises nothing."""
    problems = Problems()
    reading = Reading(problems)
    read_project(Reader.of_document(compose(text, file, problems), file, reading), is_prime_file=file == PRIME_FILE)
    return reading.positions


def read_project(reader: Reader, *, is_prime_file: bool = False) -> ProjectConfig:
    """Read the keys of a project file."""
    is_short = is_prime_file and isinstance(reader.find("project"), Scalar)  # `project: NAME`
    project = Reader(None, reader.position("project"), Reading()) if is_short else reader.child("project")
    named, name_key = (reader, "project") if is_short else (project, "name")
    log = reader.child("log")
    config = ProjectConfig(
        version=reader.integer("version", 1, minimum=1),
        name=named.required(name_key, _NAME_EXPECTED, pattern=_NAME),
        host=reader.string("host", ""),
        log_level=log.string("level", ""),
        config=_config(project),
        variables=plain_values(project, "variables"),
        preset_path=project.string("preset_path", ""),
        password_exemptions=project.strings("password_exemptions"),
        namespaces=_namespaces(reader, is_prime_file=is_prime_file),
        auth=reader.string_map("auth", empty=NULL_WORDS),
        has_edition=is_prime_file or reader.has("edition"),
        inline_jobs=_inline_jobs(reader) if is_prime_file else {},
    )
    check_edition(reader)
    if not project.boolean("check_passwords", True):
        hint = "remove the key, then move each reported password into a secret or list it in `password_exemptions`"
        project.problem("check_passwords", "cannot be false, because files are always checked for passwords", hint=hint)
    _check_pools(project.child("config"), config)
    _warn_of_misplaced(project, "config", (key for key in config.config if not _is_setting(key)))
    _warn_of_misplaced(project, "variables", config.variables)
    log.find("format")
    log.close()
    project.close()
    habits = {key: equivalent("project key", key) for key in reader.names()}
    reader.close(hints=habits if is_prime_file else {JOBS: _NO_INLINE_JOBS})
    return config


def _inline_jobs(reader: Reader) -> Mapping[str, Entry]:
    node = reader.find(JOBS)
    if isinstance(node, MappingNode):
        return node.entries
    if node is not None:
        hint = "write each name as a key, such as `export: {run: echo exporting}`"
        reader.problem(JOBS, f"expected a mapping of job names to jobs, got {kind_of(node)}", hint=hint)
    return {}


def _config(project: Reader) -> dict[str, str]:
    """Return the free-form settings, and check those that prime uses."""
    config = plain_values(project, "config")
    for key, message in wrong_settings(config).items():
        project.child("config").problem(key, message)
    return normalised_settings(config)


def normalised_settings(config: Mapping[str, str]) -> dict[str, str]:
    """Return a project's `config` with its valid durations in the stored form."""
    valid = set(DURATIONS) - wrong_settings(config).keys()
    return {key: duration.normalised(text) if key in valid else text for key, text in config.items()}


def wrong_settings(config: Mapping[str, str]) -> dict[str, str]:
    """Return the keys of a project's `config` that prime uses and that are invalid, each with what is expected."""
    wrong = {}
    try:
        _retries(config)
    except ValueError as error:
        wrong[RETRY_COUNT] = str(error)
    for key in DURATIONS:
        try:
            seconds_of(config, key)
        except ValueError as error:
            wrong[key] = str(error)
    if BIGQUERY_PROJECT in config and not _NAME.fullmatch(config[BIGQUERY_PROJECT]):
        wrong[BIGQUERY_PROJECT] = f"expected a project ID such as my-shop, got {shorten(config[BIGQUERY_PROJECT])}"
    if SCHEDULER in config and _scheduler(config) not in SCHEDULERS:
        wrong[SCHEDULER] = f"expected {' or '.join(SCHEDULERS)}, got {shorten(config[SCHEDULER])}"
    return wrong


def runs_elsewhere(config: Mapping[str, str]) -> bool:
    """Return whether another scheduler runs the new jobs of a project with this `config`."""
    return _scheduler(config) == EXTERNAL


def _scheduler(config: Mapping[str, str]) -> str:
    return config.get(SCHEDULER, "").strip().lower()


def seconds_of(config: Mapping[str, str], key: str) -> float | None:
    """Return one of `DURATIONS` in seconds, or None if a project's `config` does not set it.

    Raises ValueError if it is not a duration above zero. The message says what is expected.
    """
    if key not in config:
        return None
    seconds = duration.parse(config[key]).total_seconds()
    if seconds <= 0:
        raise ValueError(f"expected a positive duration, got {shorten(config[key])}")
    return seconds


def retry_of(config: Mapping[str, str]) -> tuple[int | None, float | None] | None:
    """Return the count and the delay (in seconds) that a project's `config` sets for jobs without `behavior.retry`.

    The result is None if it sets neither. Raises ValueError for an invalid value. The message says what is expected.
    """
    count = _retries(config)
    delay_s = seconds_of(config, RETRY_DELAY)
    return None if count is None and delay_s is None else (count, delay_s)


def _retries(config: Mapping[str, str]) -> int | None:
    if RETRY_COUNT not in config:
        return None
    text = config[RETRY_COUNT].strip()
    if not _COUNT.fullmatch(text) or int(text) > RETRIES_MAX:
        raise ValueError(f"expected a whole number from 0 to {RETRIES_MAX}, got {shorten(text)}")
    return int(text)


def _check_pools(reader: Reader, project: ProjectConfig) -> None:
    _pools, wrong = pools_of(project.config)
    for key, message in wrong.items():
        reader.problem(key, message)


def _is_setting(key: str) -> bool:
    """Return whether prime reads a key in `project.config`, and nowhere else."""
    return key in _DOTTED_SETTINGS or key.startswith(POOL_PREFIX)


def _warn_of_misplaced(parent: Reader, block: str, keys: Iterable[str]) -> None:
    """Warn of the settings among the free-form values of a block, where prime does not read them."""
    for key in keys:
        name = key.lower()
        if name in _OF_PROJECT:
            place = "directly below `project`"
        elif _is_setting(name):
            place = "in project.config, where it applies to the whole project"
        else:
            continue
        parent.child(block).problem(key, f"has no effect here; set {shorten(name)} {place}", Severity.WARNING)


def _namespaces(project: Reader, *, is_prime_file: bool) -> tuple[NamespaceConfig, ...]:
    namespaces: dict[str, NamespaceConfig] = {}
    for reader in project.children("namespaces"):
        name = reader.required("name", _NAME_EXPECTED, pattern=_NAME)
        if name in namespaces:
            reader.problem("name", f"namespace {name} is defined twice")
        job = reader.child("job")
        airflow = read_airflow(reader.child("airflow")) if reader.has("airflow") else None
        only_dags = airflow is not None and not reader.has("job")
        is_optional = only_dags or (is_prime_file and not namespaces and not job.has("path"))
        path = "" if is_optional else job.required("path", "the namespace's job folder")
        requirements = _requirements(job)
        job.close()
        config = plain_values(reader, "config")
        variables = plain_values(reader, "variables")
        _warn_of_misplaced(reader, "config", config)
        _warn_of_misplaced(reader, "variables", variables)
        if SCHEDULER in config:
            message = "has no effect here; move this project-wide setting to project.config"
            reader.child("config").problem(SCHEDULER, message, Severity.WARNING)
        namespaces[name] = NamespaceConfig(
            name=name, job_path=path, airflow=airflow, config=config, variables=variables, requirements=requirements
        )
        reader.find("datastore")
        reader.close()
    return _with_inline_jobs(*namespaces.values()) if is_prime_file else tuple(namespaces.values())


def _with_inline_jobs(first: NamespaceConfig | None = None, *others: NamespaceConfig) -> tuple[NamespaceConfig, ...]:
    """Return the namespaces of a prime.yaml. The first gets the inline jobs, and `jobs/` unless that is taken."""
    first = replace(first or NamespaceConfig(name=MAIN, job_path=""), has_inline_jobs=True)
    if not first.job_path and all(posixpath.normpath(other.job_path) != JOBS for other in others):
        first = replace(first, job_path=JOBS, has_default_path=True)
    return first, *others


def _requirements(job: Reader) -> str:
    """Return the normalised path in `job.requirements`, or ""."""
    if not (text := job.string("requirements", "")):
        return ""
    path = posixpath.normpath(text)
    name = posixpath.basename(path)
    if path.startswith(("/", "../")):
        job.problem("requirements", f"expected a file inside the project folder, got {shorten(text)}")
    elif name == "Pipfile":
        job.problem("requirements", "prime cannot read a Pipfile", hint=f"name its lock file: {path}.lock")
    elif not (name.endswith((".txt", ".in")) or name in _LOCK_FILES or path in _UV_FILES):
        expected = "a requirements file, poetry.lock, Pipfile.lock, pylock.toml or the project's own pyproject.toml"
        job.problem(
            "requirements", f"expected {expected}, got {shorten(text)}", hint="export the packages to a .txt file"
        )
    return path


def parse_presets(text: str, file: str) -> tuple[dict[str, WindowPreset] | None, tuple[Problem, ...]]:
    """Parse a file of window presets, which have the form of version 3. Raises nothing.

    Returns the presets by name, None exactly if there is an error, and all problems.

    Args:
        text: the content of the file.
        file: the file name in problems.
    """
    problems = Problems()
    presets = read_presets(Reader.of_document(compose(text, file, problems), file, Reading(problems)))
    return None if problems.refused else presets, problems.listed()


def read_presets(root: Reader) -> dict[str, WindowPreset]:
    """Read the keys of a file of presets."""
    from agent.jobspec.files.instance import VERSIONS, read_window

    presets = {}
    for name, reader in root.named("presets"):
        if not _NAME.fullmatch(name):
            reader.problem("", f"expected {_NAME_EXPECTED}, got {shorten(name)}")
        window = read_window(reader, VERSIONS[-1])
        description = reader.string("description", "")
        if window is None:
            reader.missing("window", "a preset must define a window, such as {size: 1d}")
        elif window.preset:
            reader.problem("window", "a preset cannot refer to another preset; define its window directly")
        else:
            presets[name] = WindowPreset(name=name, description=description, window=window)
        reader.close()
    root.close()
    return presets

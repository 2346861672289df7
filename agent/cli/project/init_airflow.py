"""What `prime init` writes for a repository with DAG files: the key `airflow`, settings and requirements."""

from __future__ import annotations

import json
import posixpath
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.cli.project.init_packages import OWN_FILE, choose_packages
from agent.project.airflow.secrets import pool_lines
from agent.project.airflow.settings import CONFIG_FILE, is_for_tasks, is_secret
from agent.project.airflow.setups import (
    HOMES,
    Repository,
    Setup,
    Value,
    beside,
    is_below,
    joined,
    mapping,
    read_setup,
    sequence,
)
from agent.project.sent_files import IGNORE_FILE
from agent.util.text import listed
from prime._dag_contract import CONNECTION, VARIABLE

SEEDS_BYTES_MAX: Final = 4 * 2**20  # of a folder with data that is also sent with the jobs
_NOT_FOR_TASKS: Final = frozenset({"logs", "tests", "test", "requirements", "startup", "startup_script", "docker"})
_CODE: Final = (".py", ".sql", ".sh")
_IMPORT: Final = r"(?m)^\s*(?:from|import) (\w+)"
_OF_AIRFLOW: Final = ("airflow", "jinja2", "jwt", "pendulum", "requests", "sqlalchemy", "yaml")  # it imports these
_PRIVATE: Final = re.compile(rf"(?i)(^|/)({CONFIG_FILE}$|\.?(secrets?|credentials|keys)[./])|\.(p8|p12|env)$")
_OF_THE_IMAGE: Final = re.compile(
    r"_?AIRFLOW_(?!_|VAR_)(HOME|CONFIG|[UG]ID|PROJ_DIR|IMAGE_NAME|VERSION|CONN_\w+)|_\w*|(PRIME|PIP|UV|PYTHON|ASTRO)\w*"
    r"|PATH|HOME|USER|JAVA_HOME|SPARK_HOME|LD_LIBRARY_PATH|DEBIAN_FRONTEND|DUMB_INIT_SETSID"
    r"|EXECUTOR|LOAD_EX|DEFAULT_PASSWORD"  # of the local runner of MWAA
    r"|INSTALL|PACKAGES|REQUIREMENTS|IMAGE|VIRTUAL_ENV"  # the config of the task `airflow`
)


@dataclass
class Moved:
    """The parts of a new project that come from its Airflow.

    Attributes:
        project, namespace: lines of optimus.yaml below these keys.
        files: further new files.
        notes: what was assumed, and what is left to do.
    """

    project: str = ""
    namespace: str = ""
    files: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def move(root: Path) -> Moved | None:
    """Return what a project in this folder needs to run its DAG files; None if it has none. It writes nothing."""
    repository = Repository(root)
    if (setup := read_setup(repository)) is None:
        return None
    moved = Moved()
    if setup.dags != "dags":
        moved.notes.append(f"the DAG files are in {setup.dags}")
    plugins = _plugins(repository, setup)
    keep, files = _mounted(repository, setup, plugins, moved.notes)
    files += [*_configured(repository, setup), *_used(repository, setup, [setup.dags, plugins, *files], keep)]
    sent = (setup.dags, plugins, *files)
    if others := [folder for folder in repository.dag_folders if not any(is_below(folder, path) for path in sent)]:
        moved.notes.append(f"there seem to be more DAG files in {listed(others)}; each folder needs a namespace")
    settings = mapping(repository.yaml(setup.settings).get("airflow"))
    code = _code(repository, sent)
    packages = choose_packages(repository, setup, code, _connection_types(setup, settings))
    moved.files |= {OWN_FILE: packages.text} if packages.text else {}
    files = [path for path in dict.fromkeys([*files, *packages.files]) if path not in (".", setup.dags, plugins)]
    files = [entry for path in files for entry in _without_shadows(repository, path, code, moved.notes)]
    files = [path for path in files if _has_more_than_keys(repository, path)]
    moved.notes += packages.notes
    env, variables = _environment(setup, moved.notes)
    _withhold(repository, [setup.dags, plugins, *files], moved)
    if any(mapping(one).get("conn_id") or mapping(one).get("variable_name") for one in _entries(settings)):
        moved.notes.append(f"set its Connections and Variables with `prime secret import {setup.settings}`")
    if setup.system:
        moved.notes.append(f"the image has system packages; install them on the agents: {' '.join(setup.system)}")
    moved.notes += dict.fromkeys(setup.unused)
    pools = {one.get("pool_name"): one.get("pool_slot") for one in map(mapping, sequence(settings.get("pools")))}
    config = ["scheduler: external               # schedules start with `prime job enable`", *pool_lines(pools)]
    moved.project = _indented(1, [*_block("config", config), *_block("variables", variables)])
    keys = {"dags": setup.dags, "requirements": packages.requirements, "python": packages.python, "plugins": plugins}
    lines = [f"{key}: {_scalar(value)}" for key, value in keys.items() if value]
    lines += [f"files: {_list(files)}"] if files else []
    lines += [f"keep: {_list(keep)}".ljust(31) + " # folders whose files last between tasks", *_block("env", env)]
    moved.namespace = _indented(2, _block("airflow", lines))
    return moved


def _entries(settings: dict[str, object]) -> list[object]:
    return [*sequence(settings.get("connections")), *sequence(settings.get("variables"))]


# -- folders -----------------------------------------------------------------------------------------------------------


def _plugins(repository: Repository, setup: Setup) -> str:
    mounted = (one.source for one in setup.mounts if re.fullmatch(f"{HOMES}/plugins", one.target))
    return next((path for path in (*mounted, beside(repository, setup, "plugins")) if _has_files(repository, path)), "")


def _has_files(repository: Repository, path: str) -> bool:
    return bool(path and repository.below(path))


def _is_code(repository: Repository, folder: str) -> bool:
    """Return whether tasks only read a folder. A project of dbt is no such folder, because dbt writes into it."""
    names = [name for name in map(posixpath.basename, repository.below(folder)) if name[0] != "."]
    if "dbt_project.yml" in names or not any(name.endswith(_CODE) for name in names):
        return False
    return all(name.endswith((*_CODE, ".md", ".txt", ".yml", ".yaml", ".toml", ".ini", ".conf")) for name in names)


def _mounted(repository: Repository, setup: Setup, plugins: str, notes: list[str]) -> tuple[list[str], list[str]]:
    """Return the folders that the set-up mounts for data, and all mounted paths that have something to send."""
    keep, files = [joined(setup.bases[0], "include")] if setup.is_astro else [], [beside(repository, setup, "include")]
    for source, target, is_writable in setup.mounts:
        inside = re.sub(f"^{HOMES}/", "", target)
        path = source or inside
        if inside.partition("/")[0] in (*_NOT_FOR_TASKS, "plugins") or re.search(r"(^|/)\.|^/", path):
            continue
        if any(is_below(code, path) for code in (setup.dags, plugins)) or inside == "dags":
            continue
        if (repository.root / path).is_file():
            files += [path] if path.endswith(_CODE) and "webserver_config" not in target else []
            continue
        if inside != path:
            notes.append(f"Airflow has {path} at {target}; tasks find it at $AIRFLOW_HOME/{path}")
        files.append(path)
        if is_writable and inside != "config" and not _is_code(repository, path):
            keep.append(path)
    keep = [path for path in dict.fromkeys(keep) if not any(path.startswith(f"{other}/") for other in keep)]
    if keep:
        notes.append(f"assumed that tasks keep data in {listed(keep)}; if they only read there, empty airflow.keep")
    large = [path for path in keep if _is_large(repository, path) and not repository.has_python(path)]
    notes += (f"the files in {path} are not sent, because they are large; tasks begin without them" for path in large)
    return keep, [path for path in files if _has_files(repository, path) and path not in large]


def _is_large(repository: Repository, folder: str) -> bool:
    files = (repository.root / file for file in repository.below(folder))
    return sum(file.stat().st_size for file in files if file.is_file()) > SEEDS_BYTES_MAX


def _configured(repository: Repository, setup: Setup) -> Iterator[str]:
    """Yield `config`, the folders of PYTHONPATH, and the folders that the Dockerfile copies."""
    paths = [beside(repository, setup, "config"), beside(repository, setup, "airflow_local_settings.py")]
    sources = {mount.target: mount.source for mount in setup.mounts}
    for entry in setup.env.get("PYTHONPATH", Value("", "")).text.split(":"):
        inside = re.sub(f"^{HOMES}/", "", entry)
        paths.append(sources.get(entry) or (inside and beside(repository, setup, inside)))
    paths += (path for path in setup.copied if (repository.root / path).is_dir() and path not in setup.bases)
    for path in paths:
        names = {posixpath.basename(file) for file in repository.below(path)} if path else set()
        if names - {CONFIG_FILE} and _NOT_FOR_TASKS.isdisjoint(path.split("/")):
            yield path


def _used(repository: Repository, setup: Setup, sent: list[str], keep: list[str]) -> Iterator[str]:
    """Yield the modules beside the DAGs that the code imports, and the folders that it names in a path."""
    sent = list(filter(None, sent))
    for path in sent:  # grows in the loop
        code = re.sub(r"\w+://\S+", "", _code(repository, [path]))  # the parts of a URL are no folders
        modules = set(re.findall(_IMPORT, code)) - {"airflow"}
        found = {beside(repository, setup, name, f"{name}.py", f"src/{name}") for name in modules}
        found = {one for one in found if one and repository.has_python(one)}
        named = {
            beside(repository, setup, name) for name in re.findall(r"""(?:/ *["']?|, *["'])(\w+)(?=["'/])""", code)
        }
        found |= {one for one in named - {""} if (repository.root / one).is_dir() and not _is_large(repository, one)}
        for one in sorted(found):
            is_known = any(is_below(one, other) for other in (*sent, *keep)) or is_below(setup.dags, one)
            if not is_known and _NOT_FOR_TASKS.isdisjoint(one.split("/")) and _has_files(repository, one):
                sent.append(one)
                yield joined(one, "..") if posixpath.basename(posixpath.dirname(one)) == "src" else one


def _without_shadows(repository: Repository, path: str, code: str, notes: list[str]) -> Iterator[str]:
    """Yield the entries of `files` for a path. Their folders join PYTHONPATH, where `utils/email.py` hides `email`."""
    imported = set(re.findall(_IMPORT, code))
    is_package = imported.intersection(path.split("/")) - {"airflow"}
    files = [file[len(path) + 1 :] for file in repository.below(path) if is_package and file != path]
    modules = {re.split("[./]", file)[0] for file in files if file.endswith(".py")}
    hiding = modules & {*sys.stdlib_module_names, *_OF_AIRFLOW, *imported} - {posixpath.basename(path)}
    if not hiding:
        yield path
        return
    why = f"as a whole it would hide the module {min(hiding)}"
    notes.append(f"airflow.files lists each file of {path}, because {why}; add new files there too")
    for name in sorted({file.partition("/")[0] for file in files}):
        if name[0] != "." and not _is_private(repository, f"{path}/{name}"):
            yield from _without_shadows(repository, f"{path}/{name}", code, notes)


def _code(repository: Repository, paths: Iterable[str]) -> str:
    """Return the text of the Python files in these folders, and of the YAML files from which DAGs can be made."""
    files = {file for path in paths if path for file in repository.below(path)}
    texts = ((file, repository.text(file)) for file in sorted(files) if file.endswith((".py", ".yml", ".yaml")))
    return "\n".join(text for file, text in texts if file.endswith(".py") or "airflow." in text)


def _withhold(repository: Repository, sent: Iterable[str], moved: Moved) -> None:
    """Keep airflow.cfg and the files that look like keys out of the jobs, whose files every viewer can read."""
    files = sorted({file for path in sent if path for file in repository.below(path)})
    if not (found := [file for file in files if _is_private(repository, file)]):
        return
    why = f"viewers can read the files of a job, and these can have passwords: {listed(found)}"
    if repository.has(IGNORE_FILE):
        moved.notes.append(f"{why}; list them in {IGNORE_FILE}")
        return
    patterns = ("/" + re.sub(r"[*?\[\\]", r"\\\g<0>", file) for file in found)
    moved.files[IGNORE_FILE] = "# Never sent, because viewers can read the files of a job.\n" + _indented(0, patterns)
    moved.notes.append(f"{why}; {IGNORE_FILE} leaves them out, so give tasks what they need as secrets")


def _has_more_than_keys(repository: Repository, path: str) -> bool:
    """Return whether something of a path is left to send. An entry of `files` without a file is an error."""
    return not all(_is_private(repository, file) for file in repository.below(path) or [path])


def _is_private(repository: Repository, file: str) -> bool:
    if file.endswith(_CODE) or posixpath.basename(file).startswith((".git", "README")):
        return False
    return _PRIVATE.search(file) is not None or "PRIVATE KEY-----" in repository.text(file)


# -- variables ---------------------------------------------------------------------------------------------------------


def _connection_types(setup: Setup, settings: dict[str, object]) -> Iterator[str]:
    yield from (str(mapping(one).get("conn_type")) for one in sequence(settings.get("connections")))
    for name, value in setup.env.items():
        if name.startswith(CONNECTION):
            yield from re.findall(r"""(?:^|"conn_type"\s*:\s*")([a-z0-9]+)""", value.text)


def _environment(setup: Setup, notes: list[str]) -> tuple[list[str], list[str]]:
    """Return the lines of `airflow.env` and of `project.variables`. No value that looks like a secret is in them."""
    env, variables, secrets, copied = list[str](), list[str](), dict[str, list[str]](), set[str]()
    for name, (text, file) in setup.env.items():
        if name.startswith(CONNECTION):
            secrets.setdefault(file, []).append(name)
        if not text or _OF_THE_IMAGE.fullmatch(name) or not is_for_tasks(name):
            continue
        if is_secret(name, text) or re.search(r"\$(?!\{?AIRFLOW_HOME)[{\w]|\{\{", text):  # or its value is unknown
            secrets.setdefault(file, []).append(name)
            env += [] if name.startswith(VARIABLE) else [f'{name}: "{{{{ .secret.{name} }}}}"']
            continue
        copied.add(file)
        if name.startswith(VARIABLE):
            variables.append(f"{name.removeprefix(VARIABLE).lower()}: {_scalar(text)}")
        else:
            env.append(f"{name}: {_scalar(re.sub(f'^{HOMES}', '$AIRFLOW_HOME', text))}")
    if copied:
        notes.append(f"optimus.yaml has variables from {listed(sorted(copied))}; check them before you commit it")
    for file, names in secrets.items():
        command = f"prime secret import {file}" if "env" in posixpath.basename(file) else "prime secret set NAME"
        notes.append(f"set the secrets of {file} with `{command}`: {', '.join(names)}")
    return env, variables


# -- YAML --------------------------------------------------------------------------------------------------------------


def _scalar(text: str) -> str:
    is_plain = re.fullmatch(r"[A-Za-z_][\w./-]*", text) and text.lower() not in ("true", "false", "null")
    return text if is_plain else json.dumps(text, ensure_ascii=False)


def _list(texts: Iterable[str]) -> str:
    return f"[{', '.join(map(_scalar, texts))}]"


def _block(key: str, lines: list[str]) -> list[str]:
    return [f"{key}:", *(f"  {line}" for line in lines)] if lines else []


def _indented(depth: int, lines: Iterable[str]) -> str:
    return "".join(f"{'  ' * depth}{line}\n" for line in lines)

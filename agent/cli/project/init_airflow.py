"""What `prime init` writes for a repository with DAG files: the key `airflow`, settings and requirements."""

from __future__ import annotations

import json
import os
import posixpath
import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.cli.common import count
from agent.cli.project.captures import USUAL_FILE, capture_command
from agent.jobspec.files.airflow import HOME, outermost
from agent.jobspec.files.pools import DEFAULT_POOL
from agent.project.airflow.capture.content import Capture
from agent.project.airflow.secrets import pool_lines
from agent.project.airflow.settings import is_passed_on
from agent.project.airflow.setups import captured, read_setup
from agent.project.airflow.setups.compose_files import CHOICE
from agent.project.airflow.setups.declared import Declared, read_declared
from agent.project.airflow.setups.environment import for_tasks, used_services
from agent.project.airflow.setups.layout import Layout
from agent.project.airflow.setups.packages import (
    LOGIN,
    OWN_FILE,
    Packages,
    captured_packages,
    choose_packages,
    read_freeze,
)
from agent.project.airflow.setups.repository import Repository, Unreadable, is_below
from agent.project.airflow.setups.secret_files import choose_secret_files
from agent.project.airflow.setups.sent import Sent
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.setups.words import Value
from agent.project.airflow.yaml_texts import mapping, sequence
from agent.util.text import listed
from prime._dag_contract import CONNECTION, VARIABLE, secret_name

_NO_TEXTS: Final = ("true", "false", "null", "yes", "no", "on", "off")  # for some readers of YAML
_DEFAULT_SLOTS: Final = 128  # of Airflow's default pool, which has no limit in prime


@dataclass
class Moved:
    """The parts of a new project that come from its Airflow.

    Attributes:
        project, namespace: lines of prime.yaml below these keys.
        files: further new files.
        notes: what was assumed, and what is left to check.
        steps: what is left to do, each with its command.
        sent: the files and folders that an apply sends.
        unread: the lines whose packages tasks can lack, and which `--freeze` would make up for.
    """

    project: str = ""
    namespace: str = ""
    files: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    steps: list[str] = field(default_factory=list)
    sent: list[str] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)


def move(root: Path, freeze: Path | None = None, capture: Capture | None = None) -> Moved | None:
    """Return what a project in this folder needs to run its DAG files; None if it has none. Raises Unreadable.

    It writes nothing. freeze: has the output of `pip freeze`. capture: of the running Airflow.
    """
    repository = Repository(root)
    if not repository.dag_folders:
        if freeze is not None or capture is not None:
            raise Unreadable(f"{'--freeze' if freeze else '--capture'} requires DAG files, but {root} has none")
        return None
    dags = repository.dag_folders[0] if capture is None else captured.dag_folder(repository, capture)
    setup = read_setup(repository, dags, capture=capture)
    frozen = _frozen(setup, freeze)
    pools = _pools(setup)
    sent = Sent(setup)
    declared = read_declared(setup)
    layout = Layout(setup, sent)
    declared.is_one_file &= all(map(sent.below, declared.files))
    if any(is_below(file, folder) for file in declared.files for folder in layout.keep):
        declared.is_one_file = False  # a kept folder cannot have the requirements
    mounted = [source for source in layout.mounts.values() if source not in layout.keep]
    settings = [repository.searched(file) for file in _settings_files(setup, sent, [*mounted, *layout.seeds])]
    packages = choose_packages(setup, declared, layout.code, _connection_types(setup, settings), frozen)
    files = [*layout.seeds, *packages.files]
    files = [path for path in outermost(files) if not any(is_below(path, source) for source in mounted)]
    sources = outermost((*mounted, packages.requirements, *files))
    moved = Moved(files=sent.ignore_files(sources) | ({OWN_FILE: packages.text} if packages.text else {}))
    secret_files = choose_secret_files(setup, layout, sent)
    env, variables = _environment(setup, layout)
    if path := ":".join(dict.fromkeys(_python_path(setup, layout, declared))):
        env["PYTHONPATH"] = path
    config = ["scheduler: external               # schedules start with `prime job enable`", *pools]
    moved.project = _indented(1, [*_block("config", config), *_settings("variables", variables)])
    lines = [*_keys(setup, layout, packages, files), *_block("secret_files", _pairs(secret_files))]
    lines += _settings("env", env)
    moved.namespace = _indented(2, _block("airflow", lines))
    notes = (
        *repository.notes,
        *_about_image(setup, packages),
        *used_services(setup, [*map(repository.text, layout.code.files), *settings, *_captured_connections(setup)]),
        _about_workspace(setup),
        *_about_files(setup, layout, sent, sources, secret_files),
        *_about_capture(setup),
    )
    moved.notes = [LOGIN.sub("", note) for note in dict.fromkeys(notes)]
    moved.steps = setup.steps
    moved.sent = list(sources)
    moved.unread = [] if frozen else list(dict.fromkeys(setup.unread))
    return moved


def _frozen(setup: Setup, freeze: Path | None) -> list[str]:
    """Return the packages of the running Airflow; none if they are not known. Raises Unreadable."""
    if freeze is not None:
        return read_freeze(setup, freeze)
    return [] if setup.capture is None else captured_packages(setup, setup.capture)


def with_choice(command: str) -> str:
    """Return a command that reads the same compose files as this one."""
    chosen = os.environ.get(CHOICE)
    return f"{CHOICE}={shlex.quote(chosen)} {command}" if chosen else command


def _keys(setup: Setup, layout: Layout, packages: Packages, files: list[str]) -> Iterator[str]:
    """Yield the lines of `airflow`, apart from `env`."""
    dags, plugins = (path.removeprefix(f"{setup.home}/") for path in (layout.dags, layout.plugins))
    has_plugins = any(is_below(layout.plugins, target) for target in layout.mounts)
    keys = {
        "home": "" if setup.home == HOME else setup.home,
        "dags": dags,
        "plugins": plugins if has_plugins and plugins != "plugins" else "",
        "requirements": packages.requirements,
        "python": packages.python,
        "upgraded_from": packages.upgraded_from,
    }
    yield from _pairs({key: value for key, value in keys.items() if value})
    if _offers_image(setup):
        yield f"# image: REGISTRY/NAME:TAG      # run tasks in the image built from {setup.dockerfile}"
    yield from _block("mounts", _pairs(dict(sorted(layout.mounts.items()))))
    yield f"keep: {_list(layout.keep)}".ljust(31) + " # folders that persist between tasks"
    if _gets_workspace(setup):
        yield "workspace: true".ljust(31) + " # a run's tasks stay on one agent and share its /tmp"
        yield "shared_home: true".ljust(31) + " # they also share the files that they write in Airflow's home"
    if files:
        yield f"files: {_list(files)}"


def _gets_workspace(setup: Setup) -> bool:
    return not setup.has_several_workers and "WORKSPACE" not in setup.env


def _pools(setup: Setup) -> list[str]:
    """Return the lines for the pools in a capture, or else in Astronomer's settings. Raises Unreadable."""
    if setup.capture is not None and "pools" not in setup.capture.unread:
        pools = setup.capture.pools.items()
        return pool_lines({name: slots for name, slots in pools if (name, slots) != (DEFAULT_POOL, _DEFAULT_SLOTS)})
    file = setup.beside("airflow_settings.yaml")
    settings = mapping(setup.repository.yaml(file).get("airflow"))
    entries = [mapping(one) for entries in settings.values() for one in sequence(entries)]
    if any(one.get("conn_id") or one.get("variable_name") for one in entries):
        setup.note(f"set its Connections and Variables with `prime secret import {file}`")
    return pool_lines({one.get("pool_name"): one.get("pool_slot") for one in entries})


# -- notes -------------------------------------------------------------------------------------------------------------


def _offers_image(setup: Setup) -> bool:
    return bool(setup.system and setup.dockerfile)


def _about_image(setup: Setup, packages: Packages) -> Iterator[str]:
    if setup.system:
        yield f"install the system packages that tasks need on the agents: {', '.join(dict.fromkeys(setup.system))}"
    if _offers_image(setup):
        first = "switch to a supported Airflow version, " if packages.upgraded_from else ""
        build = shlex.join(["docker", "build", "--file", setup.dockerfile, "--tag", "IMAGE", setup.context])
        yield f"or run the tasks in your own image: {first}run `{build}`, and set airflow.image in prime.yaml"
    if setup.workdir not in ("", "/", setup.home):
        yield f"Airflow's working directory was {setup.workdir}; tasks now resolve relative paths from {setup.home}"


def _about_workspace(setup: Setup) -> str:
    if _gets_workspace(setup):
        return (
            "each run stays on one agent, so that its tasks share files such as those in /tmp. If that agent is lost, "
            "the run fails. If tasks share no files, set airflow.workspace and airflow.shared_home to false"
        )
    if setup.has_several_workers:
        return "your Airflow deployment appears to have several workers, so a run's tasks can use different agents"
    return "to keep a run's tasks on one agent, rename your WORKSPACE variable and set airflow.workspace to true"


def _about_capture(setup: Setup) -> Iterator[str]:
    if setup.capture is None:
        yield (
            f"settings were inferred from the repository. To use your production settings, run `{capture_command()}`, "
            f"delete the created files, and run `prime init --capture {USUAL_FILE}`"
        )
    elif setup.capture.left_out:
        yield (
            "these values were not captured because they refer to Airflow's own database, broker or keys; "
            f"if tasks need one, use `prime secret set NAME`: {', '.join(setup.capture.left_out)}"
        )


def _about_files(
    setup: Setup, layout: Layout, sent: Sent, sources: Iterable[str], secret_files: Collection[str]
) -> Iterator[str]:
    for target, source in layout.missing.items():
        if target not in secret_files:
            yield f"{source} is missing; if tasks read it, create it and add `{target}: {source}` to mounts"
    loaded = layout.code.files
    if others := [one for one in setup.repository.dag_folders if not any(is_below(file, one) for file in loaded)]:
        yield f"there seem to be more DAG files in {listed(others)}; to run them, mount them under {layout.dags}"
    if layout.keep:
        yield (
            f"these folders were writable, so their files persist: {listed(layout.keep)}. Without a shared disk, all "
            "tasks then run on one agent; if tasks never write to a folder, remove it from airflow.keep"
        )
    files = {path: sent.below(path) or [path] for path in sorted(sources)}
    names = (path if below == [path] else f"{path} ({count(len(below), 'file')})" for path, below in files.items())
    yield f"these files will be uploaded, and any viewer can read them: {', '.join(names)}"
    if ignored := [file for below in files.values() for file in below if sent.git_ignores(file)]:
        yield f"Git ignores some of them, so check that they are not private: {listed(ignored)}"
    if unsent := sorted(file for file in sent.ignored if file[0] != "."):
        yield f"these files will not be uploaded because Git or Docker ignores them: {listed(unsent)}"
    if sent.private:
        cure = "use secrets instead"
        yield f"these files may contain passwords and will not be uploaded; {cure}: {listed(sorted(sent.private), 30)}"


# -- variables ---------------------------------------------------------------------------------------------------------


def _settings_files(setup: Setup, sent: Sent, sources: Iterable[str]) -> list[str]:
    """Return the files that can have Connections or hosts."""
    files = {file for path in sources for file in sent.below(path)}
    if setup.capture is None:  # else these files are those of laptops
        files.update(setup.nearest(r"airflow_settings\.yaml|.*(connections|variables).*"))
    return sorted(file for file in files if file.endswith((".json", ".yml", ".yaml", ".toml", ".ini", ".cfg", ".conf")))


def _captured_connections(setup: Setup) -> list[str]:
    return [] if setup.capture is None else [json.dumps(fields) for fields in setup.capture.connections.values()]


def _connection_types(setup: Setup, settings: Iterable[str]) -> Iterator[str]:
    values = [value.full or value.text for name, value in setup.env.items() if name.startswith(CONNECTION)]
    for text in (*values, *settings, *_captured_connections(setup), *map(setup.repository.text, setup.compose_read)):
        yield from re.findall(r"""conn[-_](?:type|uri)["']?[ :=]+["']?([a-z0-9]+)""", text)
    yield from (re.split(r"\W", text)[0] for text in values)


def _python_path(setup: Setup, layout: Layout, declared: Declared) -> Iterator[str]:
    """Yield the image's PYTHONPATH, and the folders of a package that the project installs from itself."""
    if own := setup.env.get("PYTHONPATH"):
        yield from (setup.in_image(path) for path in own.text.split(":") if path and "$" not in path)
    if setup.own_code:
        yield setup.own_code
    if setup.is_astro or not layout.has_image:
        yield setup.home
    source_folder = "" if layout.has_image else setup.beside("src")
    for folder in (*declared.importable, source_folder):
        yield from list(layout.targets_of(folder))[-1:] if folder else ()


def _environment(setup: Setup, layout: Layout) -> tuple[dict[str, str | None], dict[str, str | None]]:
    """Return `airflow.env` and `project.variables`. None = unknown. No value that looks like a secret is in them."""
    plain, secrets, unknown = for_tasks(setup)
    written: dict[str, str | None] = {name: one.text for name, one in plain.items()}
    written |= dict.fromkeys(unknown)
    variables = {name.removeprefix(VARIABLE).lower(): written[name] for name in written if name.startswith(VARIABLE)}
    needed = _needed_of_left_out(setup, layout)
    for name in needed:
        setup.steps.append(f"the code reads a value that was not captured; run `prime secret set {name}`")
    env = written | {name: f"{{{{ .secret.{name} }}}}" for name in (*secrets, *needed)}
    if files := sorted({one.file for one in plain.values()}):
        setup.note(f"prime.yaml contains variables from {listed(files)}; check them before you commit it")
    if unknown:
        cure = "set them in prime.yaml, using secrets for passwords"
        setup.note(f"no value was found for these variables; {cure}: {', '.join(unknown)}")
    commands: dict[str, list[str]] = {}
    for name, one in secrets.items():
        if one.file != captured.SOURCE:  # the next step of the move imports the others
            commands.setdefault(_setting_command(setup, one), []).append(name)
    for command, names in commands.items():
        setup.note(f"set these secrets with `{command}`: {', '.join(names)}")
    return {name: text for name, text in env.items() if not name.startswith((VARIABLE, CONNECTION))}, variables


def _needed_of_left_out(setup: Setup, layout: Layout) -> list[str]:
    """Return the secrets for the copies of Airflow's own passwords that the code names, also in a template."""
    if setup.capture is None:
        return []
    texts = layout.code.texts
    keys = texts | {key for text in texts for key in re.findall(r"\b(?:var\.value|var\.json|conn)\.(\w+)", text)}
    named = texts | {secret_name(prefix, key) for prefix in (VARIABLE, CONNECTION) for key in keys}
    return [name for name in setup.capture.left_out if is_passed_on(name) and name in named]


def _setting_command(setup: Setup, value: Value) -> str:
    """Return the command that sets a secret of the repository. With a capture, it must not replace the others."""
    file = setup.compose_file or (value.file if "env" in posixpath.basename(value.file) else "")
    can_import = file and value.full and setup.capture is None
    return with_choice(f"prime secret import {file}") if can_import else "prime secret set NAME"


# -- YAML --------------------------------------------------------------------------------------------------------------


def _scalar(text: str) -> str:
    is_plain = re.fullmatch(r"[A-Za-z_/][\w./-]*", text) and text.lower() not in _NO_TEXTS
    return text if is_plain else json.dumps(text, ensure_ascii=False)


def _pairs(values: Mapping[str, str]) -> list[str]:
    return [f"{_scalar(key)}: {_scalar(value)}" for key, value in values.items()]


def _list(texts: Iterable[str]) -> str:
    return f"[{', '.join(map(_scalar, texts))}]"


def _settings(key: str, values: Mapping[str, str | None]) -> list[str]:
    """Return the lines of a mapping. A value of None gets a line to fill in, so that no task takes it for empty."""
    known = _pairs({name: value for name, value in values.items() if value is not None})
    unknown = [f"# {_scalar(name)}: VALUE".ljust(29) + " # fill in" for name, value in values.items() if value is None]
    return _block(key if known else f"# {key}", [*known, *unknown])


def _block(key: str, lines: list[str]) -> list[str]:
    return [f"{key}:", *(f"  {line}" for line in lines)] if lines else []


def _indented(depth: int, lines: Iterable[str]) -> str:
    return "".join(f"{'  ' * depth}{line}\n" for line in lines)

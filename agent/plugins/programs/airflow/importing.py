"""What surrounds the import of DAG files: which values it reads, paths without a mount, and secrets in its result."""

from __future__ import annotations

import importlib
import inspect
import json
import os
import re
import traceback
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from prime._dag_contract import secret_name, secret_of_file

from ..reporting import masked
from .record import SHORT_SECRET, secret_in

_WITH_PATHS: Final = ("open", "open_code", "stat", "lstat", "access", "listdir", "scandir", "mkdir", "chdir")
_UNIQUE: Final = 12  # characters from which a secret is in no name by chance
_CHOSEN: Final = ("dag_id", "owner", "tags", "pool", "inlets", "outlets", "assets", "length", "crons")


class Reads:
    """The Variables, Connections and environment variables that the project's code looks up.

    Attributes:
        places: for each, the files of the project that were running, with their lines. Variables and Connections
            have the names of their secrets.
        lacking: those without a value.
    """

    def __init__(self, folders: Collection[str], watched: Collection[str]) -> None:
        self._folders = tuple(f"{folder}/" for folder in folders)
        self.places: dict[str, dict[str, int]] = {}
        self.lacking: set[str] = set()
        kind: Any = type(os.environ)
        real = kind.__getitem__

        def look_up(variables: Any, name: str) -> Any:
            if name in watched:
                self.add(name, has_value=name in [*variables])
            return real(variables, name)

        kind.__getitem__ = look_up

    def add(self, name: str, *, has_value: bool) -> None:
        """Note a look-up by the code that runs now."""
        frames = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_stack(inspect.currentframe())]
        if own := {file: line for file, line in reversed(frames) if file.startswith(self._folders)}:
            self.places.setdefault(name, {}).update(own)
            (self.lacking.discard if has_value else self.lacking.add)(name)  # the import can write a Variable


def ignore_repeated_dags(bag_class: Any, dag_class: Any) -> None:
    """Let a DagBag take a DAG once, although it finds it in its own file and in a file that imports that one.

    Both copies come from the same line of top-level code, and have the same tasks. Any other two DAGs with one id
    stay an error, such as when the importing file adds a task to its copy.
    """
    real_add_task = dag_class.add_task
    real_bag_dag = bag_class.bag_dag
    origins: dict[str, set[tuple[str, int]]] = {}  # by the id of a DAG, the lines that have added a first task

    def add_task(dag: Any, task: Any) -> Any:
        if not dag.task_dict:
            origins.setdefault(dag.dag_id, set()).add(_top_level_line())
        return real_add_task(dag, task)

    def is_copy(dag: Any, first: Any) -> bool:
        if first is None or first.fileloc == dag.fileloc:
            return False
        has_one_origin = len(origins.get(dag.dag_id, ())) == 1
        return has_one_origin and first.task_dict.keys() == dag.task_dict.keys()

    def bag_dag(bag: Any, dag: Any, *arguments: Any, **named: Any) -> None:
        if not is_copy(dag, bag.dags.get(dag.dag_id)):
            real_bag_dag(bag, dag, *arguments, **named)

    dag_class.add_task = add_task
    bag_class.bag_dag = bag_dag


def _top_level_line() -> tuple[str, int]:
    """Return the file and the line of the innermost module that is being imported."""
    for frame, line in traceback.walk_stack(inspect.currentframe()):
        if frame.f_code.co_name == "<module>":
            return os.path.realpath(frame.f_code.co_filename), line
    return "", 0


def redirect(local: Callable[[str], str]) -> None:
    """Let Python's own functions find the paths that could not be mounted.

    An import cannot use the operator's link, which must keep showing the applied files to tasks.
    """

    def call(real: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        if arguments and isinstance(arguments[0], str | Path) and (path := local(str(arguments[0]))) != arguments[0]:
            return real(path, *arguments[1:], **named)
        return real(*arguments, **named)

    owners: list[Any] = [*map(importlib.import_module, ("builtins", "io", "_io", "os", os.name))]
    for module, name in (("pathlib", "_NormalAccessor"), ("glob", "_StringGlobber")):  # of Python 3.10 and 3.13
        owners.append(getattr(importlib.import_module(module), name, None))
    for owner in owners:
        for name in filter(partial(hasattr, owner), _WITH_PATHS):
            real = getattr(owner, name)
            setattr(owner, name, new := staticmethod(partial(call, real)))  # as a built-in, it never becomes a method
            for abilities in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
                abilities.update([new] if real in abilities else [])


def explain_lacking_files(facts: dict[str, Any], table: Mapping[str, str], secrets: Collection[str]) -> None:
    """Add the cure to each error that names a secret file which the import has not got. table: `secret_files`."""
    for path, entry in table.items():
        if (name := secret_of_file(entry)) in secrets:
            continue
        cure = f"run `prime secret set {name}` before you apply, and pass --secrets to `prime job validate`"
        for file, text in facts["errors"].items():
            if Path(path).name in text.strip().rpartition("\n")[2]:
                facts["errors"][file] = f"{text.strip()}; {path} is a secret file; {cure}"
                facts["read"].setdefault(path, {})[file] = 1


def withhold(
    facts: dict[str, Any],
    hidden: Mapping[str, str],
    used: Collection[str],
    sensitive: str,
    text_of: Callable[[str], str],
) -> None:
    """Mask the secrets in errors and descriptions, and replace a DAG that has one elsewhere by an error.

    A value that the DAG's own code contains is no secret from viewers, such as the password `airflow`.

    Args:
        hidden: the sensitive values by their names.
        used: the names of those that the import has read.
        sensitive: matches `NAME=VALUE` of such values.
        text_of: returns the text of a file.
    """
    parts = ((part, name) for name, value in hidden.items() for part in _parts(value, sensitive) if part.strip())
    sought = {part: name for part, name in parts if name in used or len(part) >= _UNIQUE}

    def unknown_to(*files: str) -> list[str]:
        return [part for part in sought if not any(part in text_of(file) for file in files)]

    def mask(text: str, *files: str) -> str:
        return masked(text, (part for part in unknown_to(*files) if len(part) >= SHORT_SECRET))

    facts["errors"] = {file: mask(text, file) for file, text in facts["errors"].items()}
    for dag in list(facts["dags"]):
        dag["description"] = mask(dag["description"], *dag["sources"])
        unknown = {part: part for part in unknown_to(*dag["sources"])}
        dag["awaited"] = [asset for asset in dag["awaited"] if not secret_in(asset, unknown)]
        chosen = [[one.get(key) for key in _CHOSEN] for one in (dag, dag["schedule"], *dag["tasks"].values())]
        texts = [*chosen, [*dag["tasks"]], dag["schedule"]["condition"]]
        if part := secret_in(texts, unknown):
            facts["dags"].remove(dag)
            facts["errors"][next(iter(dag["sources"]))] = (
                f"a name or setting of its DAG contains the secret {sought[part]}, which every viewer could read; "
                "if that is a plain value, move it to the project file"
            )
    names = [secret_name("", part) for part in sought if len(part) >= _UNIQUE]  # one can be the key of a Variable
    facts["read"] = {masked(name, names): files for name, files in facts["read"].items()}
    facts["lacking"] = [masked(name, names) for name in facts["lacking"]]
    facts["keys"] = {name: key for name, key in facts["keys"].items() if name in facts["read"]}
    for dag in facts["dags"]:
        dag["secrets"] = [masked(name, names) for name in dag["secrets"]]


def _parts(value: str, sensitive: str) -> Iterator[str]:
    """Yield a secret, also as an error would quote it, and the passwords inside a URL or JSON."""
    yield from (value.strip(), repr(value)[1:-1])
    for password in re.findall(r"://[^/:@\s]*:([^@\s]+)@", value):
        yield from (password, unquote(password))
    fields: list[tuple[str, Any]] = [(key, unquote(one)) for key, one in re.findall(r"[?&](\w+)=([^&\s]+)", value)]
    with suppress(ValueError, RecursionError):
        json.loads(value, object_pairs_hook=fields.extend)
    for key, inner in fields:
        if inner == key:  # a map of names, such as {"old_keys": "old_keys"}
            continue
        if isinstance(inner, str) and re.search(sensitive, f"AIRFLOW_VAR_{key}={inner}"):
            yield from _parts(inner, sensitive)

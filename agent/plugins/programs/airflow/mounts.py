"""Where a process finds the files of its job: at the paths of `airflow.mounts`, or else in a folder of its own.

`view_of` chooses among the ways of docs/design/dags.md.
"""

from __future__ import annotations

import ast
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from prime._contract import CACHE, MOUNTS
from prime._dag_contract import IMAGE_HOMES, Layout

from ..environment import flag
from ..reporting import Failure, say, warn
from . import changes, home, kept, mount_namespace, shared_home
from .mount_tree import CURRENT, Entry, Tree, build, build_in_container, is_within, take_turn
from .names import AssetNames
from .runs import now, time_of
from .secret_files import SecretFiles, common_target
from .shared_home import SharedTree

SHOWN: Final = "PRIME_SHOWN"  # from a fork server to its copies: the roots that it has mounted
MOUNT_NAMESPACE: Final = "MOUNT_NAMESPACE"  # config: with "false", a task uses the operator's links instead
_IN_USER_NAMESPACE: Final = (
    "airflow.mounts: this task ran in a user namespace, where sudo fails and ssh can report a bad owner. "
    f'If that is the cause, add `{MOUNT_NAMESPACE}: "false"` to airflow.env in the project file'
)
_OF_A_TEST: Final = re.compile(r"\.t-[0-9a-z]{8}$")  # ends the name of a test's project


@dataclass
class View:
    """The files of a job without mounts, or the base of a `MountedView`.

    Attributes:
        folders: those with the files of the project, as the code sees them.
        watched: the folders whose changes end with the attempt. The last one is the home.
        missing: the paths at which the code may expect files in vain, each with the cure.
        hint: what the log of a failed task says about its surroundings.
    """

    layout: Layout
    home: Path
    inputs: Path
    folders: list[str]
    watched: list[Path]
    missing: dict[str, str] = field(default_factory=dict)
    hint: str = ""

    @property
    def scratch(self) -> Path:
        """A folder that no other attempt sees."""
        return self.home

    def moved(self) -> dict[str, str]:
        """Return the folders that are not where a fork server expects them, each with its real place."""
        return {}

    def changed_for_run(self) -> list[str]:
        """Return the applied files that have changed in a shared home, unless they may."""
        return []

    def shared(self, *, is_last: bool) -> list[Path]:  # noqa: ARG002  only a `MountedView` has a shared home
        """Return the folders of a shared home in which a new file gets a warning. is_last: no task follows."""
        return []

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Complete the home, and return the environment of Airflow. variables: those of the project."""
        return home.make_home(self.home, self.inputs, self.layout, variables)

    def stored(self, text: str) -> str:
        """Return a text without the folder that only this process has."""
        return text.replace(f"{self.inputs}/", "")

    def asset_names(self) -> AssetNames:
        """Return the translation of the paths in assets."""
        return AssetNames({str(self.inputs): "/~project", str(self.home): "/~airflow-home"})  # it can hold the project

    def lasting(self) -> Callable[[Any], Any]:
        """Return a function that replaces the paths in a value by those that other tasks can open."""
        return kept.lasting_paths(self.home, self.inputs, self.layout["keep"] or ())

    def lack_in(self, text: str, what: str) -> str:
        """Return a message if a text, or a string of JSON in it, begins with a missing path. what: names the text."""
        for path, cure in self.missing.items():
            if re.search(rf'(^|[\[:,]\s*"){re.escape(path)}(?![\w.-])', text):
                return f"{what} has the path {path}, where this task cannot see the project's files; {cure}"
        return ""

    def lack_in_file(self, file: Path) -> str:
        """Return a message if a string in a Python file begins with a missing path."""
        with suppress(OSError, SyntaxError, ValueError, RecursionError):  # its import reports that
            code = file.read_bytes() if self.missing else b""
            if any(path.encode() in code for path in self.missing):
                found = (self.lack_in(text, f"{file.name}:{line}") for line, text in _strings(ast.parse(code)))
                return next(filter(None, found), "")
        return ""


def _strings(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the strings of some code with their lines, except a default for AIRFLOW_HOME, which is always set."""
    match node:
        case ast.Call(args=[ast.Constant("AIRFLOW_HOME"), *_]):
            pass
        case ast.BoolOp(ast.Or(), [ast.Call(args=[ast.Constant("AIRFLOW_HOME")]), *_]):
            pass
        case ast.Constant(str(text)):
            yield node.lineno, text
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _strings(child)


class MountedView(View):
    """The files of a job with mounts. Making it changes the mounts and the working directory of this process.

    Args:
        folder: an empty one, which gets the tree unless the run shares that.
        lasting: the kept folder, if the process has one.
        secrets: the secret files that it gets.
        workspace: that of the run, if its tasks share the tree.
        is_server: the process is a fork server.

    Attributes:
        private: for each root that is not shown at its own path, its place in the tree.
    """

    def __init__(
        self,
        layout: Layout,
        folder: Path,
        inputs: Path,
        secrets: SecretFiles,
        *,
        lasting: Path | None = None,
        workspace: Path | None = None,
        is_server: bool = False,
    ) -> None:
        super().__init__(layout, folder, inputs, [], [])
        self._secrets = secrets
        self._tree = Tree(layout, inputs, lasting, [*layout["secret_files"]] if is_server else secrets.paths)
        self._own_folder = folder
        self._folder = folder  # has the tree
        self._shared: SharedTree | None = None
        in_container = CACHE not in os.environ and os.environ.get("JOB_DIR") == "/data"
        volumes = os.environ.get(MOUNTS, "").split(":")[1:]
        if in_container:
            shown = self._in_container(volumes, workspace)
        else:
            shown = self._on_host(lasting, workspace, is_server=is_server)
        self.private = {root: f"{self._folder}{root}" for root in self._tree.roots if root not in shown}
        self.home = Path(self.local(layout["home"]))
        self.folders = [*map(self.local, self._tree.roots)]
        if in_container:  # the rest of an image's home can be large, such as a virtual environment
            watched = [Path(self.local(path)) for path in sorted(volumes, key=layout["home"].__eq__)]
        else:  # the mounts of kept folders are not visible there
            watched = [Path(f"{self._folder}{path}") for path in (*self._tree.roots, layout["home"])]
        self._own_files = [path for path in watched if not path.is_symlink()]
        self._dags = Path(self.local(layout["dags"]) if in_container else f"{self._folder}{layout['dags']}")
        self.watched = self._own_files if workspace is None else []  # a shared home outlasts the attempt
        os.chdir(self.home)

    def _in_container(self, volumes: list[str], workspace: Path | None) -> list[str]:
        entries = self._tree.entries
        if workspace is not None:  # the executor gives all attempts of the run the same volumes
            self._shared = SharedTree(workspace, "", f"a container with the volumes {' '.join(volumes)}")
            in_volumes = [one for one in entries if any(is_within(one.path, volume) for volume in volumes)]
            with self._shared.updating(in_volumes) as pending:
                build_in_container(pending, volumes)
            done = {*in_volumes}
            entries = [one for one in entries if one not in done]
        for root in self._tree.roots:
            try:
                build_in_container((one for one in entries if is_within(one.path, root)), volumes)
                if is_within(own := self.layout["home"], root) and not os.access(own, os.W_OK):
                    raise PermissionError(f"{own} is read-only")  # Airflow writes there
                if root in self._secrets.paths and not os.access(Path(root).parent, os.W_OK):
                    raise PermissionError(f"{Path(root).parent} is read-only")
            except OSError as error:  # noqa: PERF203  the other roots can still be made
                self.missing[root] = f"give the image's user write access there, or choose another path ({error})"
        if self.missing:
            build(self._tree.entries, self._folder, links=False)
        for path in self._secrets.paths:
            is_missing = any(is_within(path, root) for root in self.missing)
            place = self._tree.kept_place(path) or f"{self._folder if is_missing else ''}{path}"
            self._secrets.show(path, Path(place), has_own_mounts=False)
        return [root for root in self._tree.roots if root not in self.missing]

    def _on_host(self, lasting: Path | None, workspace: Path | None, *, is_server: bool) -> list[str]:
        if workspace is not None:
            self._folder = workspace / shared_home.TREE
            self._shared = SharedTree(workspace, str(self._folder), "a local process")
        shown = self._mountable(lasting)
        has_capabilities = bool(shown) and mount_namespace.enter()
        if shown and is_server:  # the removal of a folder on disk would detach the mounts of the copies from it
            mount_namespace.mount_memory(self._folder)
        existing = (one for one in self._tree.entries if one.kept and Path(one.kept).is_dir())
        bound = {one for one in existing if any(one.path.startswith(f"{root}/") for root in shown)}
        self._build_on_host([Entry(one.path) if one in bound else one for one in self._tree.entries])
        for path in self._secrets.paths:
            place = self._tree.kept_place(path) or f"{self._folder}{path}"
            self._secrets.show(path, Path(place), has_own_mounts=bool(shown))
        if is_server:  # each copy shows its own secret file on top
            for root in self.layout["secret_files"].keys() & shown:
                Path(f"{self._folder}{root}").touch()
        mount_namespace.show(self._folder, shown)
        for entry in bound:  # with a link, `data/..` would lead elsewhere
            mount_namespace.bind(Path(entry.kept), Path(entry.path))
        if has_capabilities:
            mount_namespace.drop_capabilities()
            self.hint = _IN_USER_NAMESPACE
        if is_server:
            os.environ[SHOWN] = ":".join(shown)
        return shown

    def _build_on_host(self, entries: list[Entry]) -> None:
        with nullcontext(entries) if self._shared is None else self._shared.updating(entries) as pending:
            build(pending, self._folder, links=True)

    def _mountable(self, lasting: Path | None) -> list[str]:
        needed = [sys.executable, sys.prefix, __file__, str(self._folder), str(lasting or self.inputs)]
        if (of_server := os.environ.get(SHOWN)) is not None:
            return [root for root in self._tree.roots if root in of_server.split(":")]
        if not flag(MOUNT_NAMESPACE, default=True):
            return []
        free = [root for root in self._tree.roots if mount_namespace.is_free(root, needed)]
        return free if free and mount_namespace.is_allowed() else []

    def use_links(self, run: Mapping[str, Any]) -> None:
        """Serve the other roots through the operator's links, and log the missing ones. run: as the API has it."""
        shared = _shared_folder(run, self._own_folder)
        created = time_of(run["created_at"]) if run.get("created_at") else now()  # `prime job exec` has no run
        has_link = False
        for root in sorted(self.private.keys() - self.missing.keys()):
            wanted = f"{shared / CURRENT}{root}"
            if os.path.realpath(root) == os.path.realpath(wanted):
                has_link = True
            else:
                self.missing[root] = _link_advice(root, wanted)
        if has_link:
            take_turn(shared, _project_of(run))
            targets = {one.path: common_target(shared, one.path) for one in self._tree.entries if one.is_secret}
            for path, target in targets.items():
                self._secrets.store(path, target, has_own_mounts=False)
            if not self._tree.share(shared, created.timestamp(), targets):
                warn("warning: airflow.mounts: this host's symlinks point to a later run's files, which differ")
        for root, cure in self.missing.items():
            say(f"airflow.mounts: this task runs without {root}; {cure}")

    @property
    def scratch(self) -> Path:
        """A folder that no other attempt sees."""
        return self._own_folder if self.layout["shared_home"] else self.home

    def moved(self) -> dict[str, str]:
        """Return the folders that are not where a fork server expects them, each with its real place."""
        expected = {f"{self._own_folder}{root}": place for root, place in self.private.items()}
        return {folder: place for folder, place in expected.items() if folder != place}

    def changed_for_run(self) -> list[str]:
        """Return the applied files that have changed in a shared home, unless they may."""
        changed = self._shared.changed() if self._shared is not None else ()
        paths = (path.removeprefix(f"{self.layout['home']}/") for path in changed)
        return sorted(path for path in paths if not changes.is_scratch(path, self.layout["scratch"]))

    def shared(self, *, is_last: bool) -> list[Path]:
        """Return the folders of a shared home in which a new file gets a warning. is_last: no task follows.

        Tasks pass files to later ones anywhere, but a file beside a DAG, such as a database, is usually meant to last.
        """
        if self._shared is None:
            return []
        return self._own_files if is_last else [self._dags]

    def local(self, text: str) -> str:
        """Return a path, or a list such as PYTHONPATH, as this process can open it."""
        for root, place in self.private.items():
            text = ":".join(place + one[len(root) :] if is_within(one, root) else one for one in text.split(":"))
        return text

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Complete the home, and return the environment of Airflow. variables: those of the project."""
        logs = self.home / "logs"
        if not os.path.lexists(logs):  # Airflow's images have it, and tasks open their own log files there
            logs.mkdir(exist_ok=True)
        plugins = self.local(self.layout["plugins"] or f"{self.layout['home']}/plugins")
        found = home.settings(self.home, self.scratch, self.local(self.layout["dags"]), plugins, variables)
        paths = {name: self.local(found[name]) for name in self.layout["env"] if _is_path(name, found.get(name, ""))}
        own = {name: os.environ[name] for name in self.layout["env"] if name == home.EXECUTOR and name in os.environ}
        return {**found, **paths, **own, "PWD": str(self.home)}

    def stored(self, text: str) -> str:
        """Return a text without the folder that only this process has."""
        return text.replace(f"{self._folder}/", "/")

    def asset_names(self) -> AssetNames:
        """Return the translation of the paths in assets."""
        return AssetNames({place: root for root, place in self.private.items()})

    def lasting(self) -> Callable[[Any], Any]:
        """Return a function that replaces the paths in a value by those that other tasks can open."""
        if not self.private:
            return lambda value: value
        linked = {place: root for root, place in self.private.items() if root not in self.missing}
        if self._shared is not None:  # its paths last as long as the run, and the link lacks the files of tasks
            linked = {}
        real = linked | {f"{self._folder}{one.path}": one.kept for one in self._tree.entries if one.kept}

        def replace(found: re.Match[str]) -> str:
            path = os.path.normpath(found[0]) + ("/" if found[0].endswith("/") else "")
            return next((real[own] + path[len(own) :] for own in real if is_within(path, own)), found[0])

        return kept.in_texts(re.compile(rf"{re.escape(str(self._folder))}[\w./-]+"), replace)


def _is_path(name: str, value: str) -> bool:
    return value.startswith("/") or (bool(value) and name.endswith("PATH"))


def _project_of(run: Mapping[str, Any]) -> str:
    return run.get("project") or os.environ["PRIME_PROJECT"]


def _shared_folder(run: Mapping[str, Any], own: Path) -> Path:
    """Return the folder into which the links for a run lead. A test has that of the tested project."""
    project = _OF_A_TEST.sub("", _project_of(run))
    namespace = run.get("namespace") or os.environ["PRIME_NAMESPACE"]
    return Path(os.environ.get(CACHE, own), "mounts", f"{project}@{namespace}")


def _link_advice(root: str, wanted: str) -> str:
    """Return how an operator makes a link. prime's image has the first of two, which leads into its data directory."""
    place = Path(root)
    if os.path.islink(root) and f"/{CURRENT}/" not in str(place.readlink()):  # noqa: PTH114  it raises nothing
        place = place.parent / place.readlink()
    command = f"mkdir -p {shlex.quote(str(place.parent))} && ln -s {shlex.quote(wanted)} {shlex.quote(str(place))}"
    if os.path.lexists(place):
        return f"{place} already exists on this host; if it is unused, ask an operator to remove it and run `{command}`"
    return f"it is not mounted on this host; ask an operator to run `{command}` there"


def view_of(layout: Layout, folder: Path, inputs: Path, secrets: SecretFiles, *, is_server: bool = False) -> View:
    """Arrange the files for an import or a fork server, which get no kept folder. Raises OSError."""
    if layout["mounts"]:
        return MountedView(layout, folder, inputs, secrets, is_server=is_server)
    cure = "add airflow.mounts to the project file, or build the path from AIRFLOW_HOME"
    missing = {path: cure for path in IMAGE_HOMES if not os.path.exists(path)}  # noqa: PTH110  it raises nothing
    return View(layout, folder, inputs, [str(inputs)], [inputs, folder], missing)


def view_of_task(layout: Layout, folder: Path, inputs: Path, run: Mapping[str, Any], secrets: SecretFiles) -> View:
    """Arrange the files for a task. folder: an empty one. run: as the API has it. Raises Failure."""
    if not layout["mounts"]:
        return view_of(layout, folder, kept.link_folders(folder, layout["keep"] or ()), secrets)
    try:
        lasting = kept.updated(layout["keep"] or ())
        workspace = shared_home.workspace() if layout["shared_home"] else None
        view = MountedView(layout, folder, inputs, secrets, lasting=lasting, workspace=workspace)
        view.use_links(run)
    except OSError as error:
        raise Failure(f"airflow.mounts: the files cannot be arranged: {error}") from error
    return view

"""The task `dbt`: runs one command of dbt Core in this process (docs/dbt.md).

Two functions are wrapped for this. dbt's filter of selected nodes lets a retry run exactly the nodes that are left,
whatever ARGS select: dbt's command line cannot name a node by its id. `duckdb.connect` waits for a locked file.
"""

from __future__ import annotations

import atexit
import gc
import importlib.util
import json
import os
import shutil
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Sequence
from datetime import datetime, timezone
from pathlib import Path
from typing import Any, Final

from . import environment
from .dbt_results import Progress, Result, digest, failure_of, outputs_of, progress_of, with_unreached
from .file_locks import when_unlocked
from .reporting import STOPPED, WRONG_CONFIG, Failure, job_folder, masked, say, warn, write_outputs

PROJECT_FILE: Final = "dbt_project.yml"
OUTPUTS_BYTES_MAX: Final = 60_000
POD_OUTPUTS_BYTES_MAX: Final = 4000
_NODE_COMMANDS: Final = frozenset({"build", "run", "test", "seed", "snapshot", "clone"})
_NOT_COPIED: Final = frozenset({".prime-plugin", ".env", ".secret", ".outputs.json"})


def find_project(root: Path, named: str) -> Path:
    """Return the folder DIR, by default the only one with a project at the top of `root`. Raises Failure."""
    if (root / named / PROJECT_FILE).is_file():
        return root / named
    found = sorted(path.parent for path in root.glob(f"*/{PROJECT_FILE}"))
    if not named and len(found) == 1:
        return found[0]
    wrong = f"the folder {named} (config DIR) has no {PROJECT_FILE}" if named else "the config DIR is not set"
    names = " or ".join(path.name for path in found)
    remedy = f"set DIR to {names}" if found else "list the project's folder under `files`, and name it in DIR"
    raise Failure(f"{wrong}; {remedy}", WRONG_CONFIG)


def writable_project(project: Path, scratch: Path) -> Path:
    """Return the project in a copy of `in/`, which can be read-only. Local packages are outside the project."""
    root = job_folder("in")
    if not project.is_relative_to(root):
        return project
    for folder, folders, files in os.walk(root, followlinks=True):
        if Path(folder) == root:
            folders[:], files = set(folders) - _NOT_COPIED, list(set(files) - _NOT_COPIED)
        copy = scratch / "in" / Path(folder).relative_to(root)
        copy.mkdir()
        for name in files:
            shutil.copyfile(Path(folder, name), copy / name)
    return scratch / "in" / project.relative_to(root)


def lacks_packages(project: Path) -> bool:
    """Return whether a project declares packages and has none. dbt itself reports a file that is not valid."""
    import yaml

    def setting(file: str, key: str) -> Any:
        try:
            content = yaml.safe_load((project / file).read_bytes())
        except (FileNotFoundError, yaml.YAMLError):
            return None
        return content.get(key) if isinstance(content, dict) else None

    declared = setting("packages.yml", "packages") or setting("dependencies.yml", "packages")
    folder = project / str(setting(PROJECT_FILE, "packages-install-path") or "dbt_packages")
    return bool(declared) and not any(folder.glob(f"*/{PROJECT_FILE}"))


class Attempt:
    """One invocation of dbt, and what is observed of it."""

    def __init__(self, scratch: Path, before: Progress) -> None:
        self._scratch, self._before = scratch.resolve(), before
        self._stop = threading.Event()
        self._signals = 0
        self._selected: set[str] | None = None  # without ephemeral models, which have no result
        self._databases: set[str] = set()  # of DuckDB

    def run(self, arguments: Sequence[str]) -> None:
        """Run dbt in the current folder, and write the outputs. Raises Failure, KeyboardInterrupt."""
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._on_signal)
        try:
            from dbt.cli.main import dbtRunner
            from dbt.flags import get_flags
        except ImportError as error:
            remedy = 'PACKAGES, or the image if INSTALL is "false", must have dbt-core 1.8 or a later 1.x'
            raise Failure(f"dbt cannot be imported ({error}); {remedy}", WRONG_CONFIG) from None
        if lacks_packages(Path.cwd()) and arguments[0] != "deps":
            self._raise_error("dbt deps", dbtRunner().invoke(["deps"]))
        self._watch_selection()
        self._watch_duckdb()
        started = datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S")
        ending = dbtRunner().invoke(list(arguments))
        flags = get_flags()
        results = _results(Path(getattr(flags, "TARGET_PATH", None) or "target"), started)
        if results is None:  # the outputs of the attempt before stay, and with them its nodes
            self._raise_error("dbt", ending)
            return
        results = with_unreached(results, self._selected or ())
        missing = self._before.again - {digest(result.node) for result in results}
        self._write_outputs(results, resumable=self._selected is not None and not missing)
        if not self._stop.is_set() and (failure := failure_of(results)):
            raise failure
        self._raise_error("dbt", ending)
        if missing:
            raise Failure(f"dbt did not select {len(missing)} nodes of the attempt before; a retry runs all nodes")
        if self._selected is not None and not results and not getattr(flags, "STATE", None):
            raise Failure("dbt has selected no nodes; correct the selection in ARGS", WRONG_CONFIG)

    def _on_signal(self, _number: int, _frame: object) -> None:
        """Interrupt dbt once. It then cancels its queries; SIGTERM would end it at once."""
        self._signals += 1
        if self._signals == 1:
            self._stop.set()
            raise KeyboardInterrupt

    def _raise_error(self, command: str, ending: Any) -> None:
        if self._stop.is_set():
            raise KeyboardInterrupt
        if ending.exception is not None:
            raise Failure(f"{command} failed: {str(ending.exception) or repr(ending.exception)}", WRONG_CONFIG)
        if not ending.success:
            raise Failure(f"{command} failed; its output has the reason")

    def _watch_selection(self) -> None:
        """Note the nodes that dbt selects, and leave out those that an earlier attempt has done."""
        from dbt.flags import get_flags
        from dbt.graph.selector import NodeSelector

        original = getattr(NodeSelector, "filter_selection", None)
        if original is None:
            warn("this version of dbt cannot be limited to the failed nodes: each attempt runs all nodes")
            self._before = Progress()
            return

        def filter_selection(selector: Any, *arguments: Any, **named: Any) -> set[str]:
            nodes: set[str] = original(selector, *arguments, **named)
            if get_flags().WHICH not in _NODE_COMMANDS:
                return nodes
            if self._before.again:
                nodes = {node for node in nodes if digest(node) in self._before.again}
            known = selector.manifest.nodes
            lasting = {node for node in nodes if not (node in known and known[node].is_ephemeral_model)}
            self._selected = lasting | (self._selected or set())  # `build` selects with and without unit tests
            return nodes

        NodeSelector.filter_selection = filter_selection
        if self._before.again:
            say(f"running only the nodes that failed or were skipped in the attempt before: {len(self._before.again)}")

    def _watch_duckdb(self) -> None:
        """Note the files of DuckDB, and wait for those that are locked."""
        if importlib.util.find_spec("dbt.adapters.duckdb") is None:
            return
        import duckdb

        original = duckdb.connect

        def connect(database: Any = ":memory:", *arguments: Any, **named: Any) -> Any:
            path = str(database)
            if (arguments or named) and path not in self._databases:  # without options: a helper of the adapter
                self._databases.add(path)
                if ":" not in path and self._vanishes(path):
                    warn(
                        f"warning: the database {path} is deleted with the attempt's folder; "
                        "give it an absolute path in profiles.yml to keep it"
                    )
            return when_unlocked(lambda: original(database, *arguments, **named), path, self._stop)

        duckdb.connect = connect

    def _vanishes(self, database: str) -> bool:
        if database.startswith(("md:", "motherduck:")):
            return False
        folders = (self._scratch, job_folder("in").resolve(), job_folder("out").resolve())
        return database.startswith(":memory:") or any(map(Path(database).resolve().is_relative_to, folders))

    def _write_outputs(self, results: Sequence[Result], *, resumable: bool) -> None:
        in_pod = "KUBERNETES_SERVICE_HOST" in os.environ
        outputs = outputs_of(
            results,
            self._before,
            resumable=resumable and not any(map(self._vanishes, self._databases)),
            host=socket.gethostname() if any(Path(path).is_file() for path in self._databases) else "",
            bytes_max=POD_OUTPUTS_BYTES_MAX if in_pod else OUTPUTS_BYTES_MAX,
        )
        write_outputs(outputs)


def _results(target: Path, started: str) -> list[Result] | None:
    """Return the results that dbt has written since a time, None if there are none."""
    for name in ("run_results.json", "sources.json"):  # the second is of `source freshness`
        try:
            content = json.loads((target / name).read_bytes())
        except (FileNotFoundError, ValueError):  # a stop can interrupt the writing
            continue
        if content["metadata"]["generated_at"] >= started:
            return [
                Result(one["unique_id"], one["status"], _without_secrets(one.get("message") or one.get("error") or ""))
                for one in content["results"]
            ]
    return None


def _without_secrets(text: str) -> str:
    return masked(text, (value for name, value in os.environ.items() if name.startswith("DBT_ENV_SECRET")))


def _set_defaults(scratch: Path) -> None:
    """Set the variables of dbt that the config does not set."""
    defaults = {
        "SEND_ANONYMOUS_USAGE_STATS": "false",
        "USE_COLORS": "false",
        "WRITE_JSON": "true",
        "TARGET_PATH": str(scratch / "target"),
        "LOG_PATH": str(scratch / "logs"),
    }
    for name, value in defaults.items():
        if f"DBT_ENGINE_{name}" not in os.environ:
            os.environ.setdefault(f"DBT_{name}", value)


def _end_helper() -> None:
    """End the process that tracks dbt's semaphores. It would outlive this one, and be reported as left behind."""
    tracker = getattr(sys.modules.get("multiprocessing.resource_tracker"), "_resource_tracker", None)
    if stop := getattr(tracker, "_stop", None):
        stop()


def main() -> int:
    """Run the task, and return its exit code."""
    atexit.register(_end_helper)  # before dbt's import, so that it runs after the semaphores are released
    atexit.register(gc.freeze)
    gc.set_threshold(50_000, 20, 100)  # with the defaults, the collector takes a fifth of dbt's start
    arguments = environment.words("ARGS")
    arguments = (arguments[1:] if arguments[:1] == ["dbt"] else arguments) or ["build"]
    left = job_folder("in") / ".outputs.json"
    before = progress_of(json.loads(left.read_bytes()) if left.exists() else {}, socket.gethostname())
    try:
        project = find_project(job_folder("in"), os.environ.get("DIR", "").strip())
        with tempfile.TemporaryDirectory(prefix="dbt-", dir=job_folder("out"), ignore_cleanup_errors=True) as folder:
            os.chdir(writable_project(project, Path(folder)))
            _set_defaults(Path(folder))
            Attempt(Path(folder), before).run(arguments)
    except KeyboardInterrupt:
        return Failure("dbt was stopped", STOPPED).report()
    except Failure as failure:
        return Failure(_without_secrets(str(failure)), failure.code).report()
    return 0


if __name__ == "__main__":
    sys.exit(main())

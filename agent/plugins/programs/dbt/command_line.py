"""dbt as a child process: its log, its stop and its JSON artifacts (docs/design/reads.md#dbt-2)."""

from __future__ import annotations

import errno
import importlib.util
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from prime._contract import NOT_INSTALLED, WRONG_CONFIG

from .. import environment
from ..reporting import FAILED, Failure, say
from .arguments import option, variable, without
from .events import Events
from .packages import reinstall_packages

FORCED: Final = "_PRIME_DBT_COMMAND_LINE"  # for tests: use the command line of dbt 1 too
SCHEMAS: Final = {"manifest.json": "manifest/v12", "run_results.json": "run-results/v6", "sources.json": "sources/v3"}
_LEVELS: Final = ("trace", "debug", "info", "warn", "error", "none", "off")
_QUIET: Final = ("--quiet", "-q")
_DEBUG: Final = ("--debug", "-d")
_OWN_FLAGS: Final = (*_QUIET, *_DEBUG, "--write-json", "--no-write-json")
_OWN_VARIABLES: Final = ("QUIET", "DEBUG", "LOG_FORMAT", "LOG_LEVEL", "WRITE_JSON")


def find_program() -> list[str]:
    """Return the command that starts dbt 2. It is empty if this interpreter has dbt 1, or if there is no dbt at all."""
    own = Path(sys.executable).with_name("dbt")
    package = importlib.util.find_spec("dbt")
    folders = (package and package.submodule_search_locations) or ()
    if any(Path(folder, "graph", "selector.py").exists() for folder in folders):
        return [sys.executable, str(own)] if os.environ.get(FORCED) else []
    if own.exists():
        return [str(own)]
    on_path = None if environment.flag("INSTALL", default=True) else shutil.which("dbt")
    return [on_path] if on_path else []


def read_artifact(path: Path, invocation: str) -> dict[str, Any] | None:
    """Return an artifact, None if that invocation has not written it. Raises Failure for an unknown schema."""
    try:
        content: dict[str, Any] = json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):  # a stop can interrupt the writing
        return None
    metadata = content.get("metadata") or {}
    if metadata.get("invocation_id", invocation) != invocation:
        return None
    schema = str(metadata.get("dbt_schema_version"))
    if not schema.endswith(f"/{SCHEMAS[path.name]}.json"):
        raise Failure(
            f"dbt {metadata.get('dbt_version')} wrote {path.name} with the schema {schema}, but prime reads only "
            f"{SCHEMAS[path.name]}; pin an earlier version of dbt, upgrade prime, or run dbt in a shell task"
        )
    return content


class Ending(NamedTuple):
    """How an invocation has ended."""

    code: int
    events: Events

    def failure(self, command: str, code: int) -> Failure:
        """Return the failure of an invocation whose exit code is not 0."""
        reason = self.events.error or f"it exited with {self.code}, and its output has the reason"
        return Failure(f"{command} failed: {reason}", code)


class Dbt:
    """Runs dbt in the current folder. is_stopped: the attempt has got a signal."""

    def __init__(self, program: Sequence[str], scratch: Path) -> None:
        self._program = program
        self._scratch = scratch
        self._own_target = scratch / "prime-target"  # for all invocations but that of ARGS
        self._listing = ""  # the id of the last `dbt ls`
        self._process: subprocess.Popen[str] | None = None
        self._is_interrupted = False
        self.is_stopped = False

    def stop(self, _number: int, _frame: object) -> None:
        """Interrupt dbt once. It cancels its queries on SIGINT, whereas SIGTERM would end it at once."""
        self.is_stopped = True
        self._interrupt()

    def _interrupt(self) -> None:
        if self.is_stopped and self._process is not None and not self._is_interrupted:
            self._is_interrupted = True
            self._process.send_signal(signal.SIGINT)

    def run(self, arguments: Sequence[str]) -> Ending:
        """Run the user's command, and print as much of its log as it asks for. Raises Failure, KeyboardInterrupt."""
        level = (option(arguments, "--log-level") or variable("LOG_LEVEL") or "info").lower()
        if _is_set(arguments, _DEBUG, "DEBUG"):
            level = "debug"
        if _is_set(arguments, _QUIET, "QUIET"):
            level = "error"
        as_json = (option(arguments, "--log-format") or variable("LOG_FORMAT")) == "json"
        shown = _LEVELS[_LEVELS.index(level if level in _LEVELS else "info") :]
        words = [word for word in without(arguments, ("--log-level", "--log-format")) if word not in _OWN_FLAGS]
        return self._invoke(words, shown, as_json=as_json)

    def ask(self, arguments: Sequence[str]) -> Ending:
        """Run a command of prime's own, which leaves the user's artifacts alone. Raises as `run`."""
        return self._invoke([*arguments, "--target-path", str(self._own_target)], ())

    def listed(self, selection: Sequence[str]) -> set[str]:
        """Return the ids of the nodes that some arguments select. Raises as `run`."""
        ending = self.ask(["ls", *selection, "--output", "json", "--output-keys", "unique_id"])
        self.check(ending, "dbt ls")
        self._listing = ending.events.invocation
        return {json.loads(line)["unique_id"] for line in ending.events.printed if line.startswith('{"unique_id"')}

    def manifest(self) -> dict[str, Any]:
        """Return the manifest of the last `listed`. Raises Failure."""
        try:
            manifest = read_artifact(self._own_target / "manifest.json", self._listing)
        except Failure as failure:
            raise Failure(str(failure), WRONG_CONFIG) from None
        if manifest is None:
            raise Failure("dbt ls wrote no manifest.json; remove the setting that disables it", WRONG_CONFIG)
        if manifest["metadata"]["dbt_version"].startswith("1.") and not os.environ.get(FORCED):
            raise Failure("dbt cannot be imported; set PYTHON to the interpreter that has dbt-core", WRONG_CONFIG)
        for kind in ("nodes", "unit_tests", "functions"):
            for node in (manifest.get(kind) or {}).values():
                node.setdefault("config", {})  # dbt 2 omits it for hooks and unit tests
        return manifest

    def install_packages(self, arguments: Sequence[str]) -> None:
        """Run `dbt deps` if the project needs it, with those of the arguments that it reads. Raises as `run`."""
        project = Path(option(arguments, "--project-dir") or variable("PROJECT_DIR") or "").resolve()
        words = ["deps", "--project-dir", str(project), "--vars", option(arguments, "--vars") or "{}"]

        def deps() -> None:
            self.check(self._invoke(words, ("info", "warn", "error")), "dbt deps", NOT_INSTALLED)

        reinstall_packages(project, self._scratch, deps)

    def check(self, ending: Ending, command: str, code: int = WRONG_CONFIG) -> None:
        """Raise KeyboardInterrupt after a stop, and Failure if an invocation has failed."""
        if self.is_stopped:
            raise KeyboardInterrupt
        if ending.code:
            raise ending.failure(command, code)

    def _invoke(self, arguments: Sequence[str], shown: Sequence[str], *, as_json: bool = False) -> Ending:
        """Run dbt to its end. shown: the levels of the log to print."""
        if self.is_stopped:
            raise KeyboardInterrupt
        events = Events()
        with self._start([*arguments, "--log-format", "json", "--log-level", "debug", "--write-json"]) as process:
            self._process = process
            self._interrupt()  # in case the signal came during the start
            for line in process.stdout or ():
                event = _event_in(line)
                if event is None:
                    say(line.rstrip())
                    continue
                events.add(event)
                is_print = bool(shown) and event["info"].get("name") == "PrintEvent"  # `--quiet` shows these too
                is_noise = event["info"].get("name") == "ArtifactWritten"  # its path ends with the attempt
                if is_print or (event["info"].get("level") in shown and not is_noise):
                    say(line.rstrip() if as_json else event["info"].get("msg") or "")
        self._process = None
        return Ending(process.returncode, events)

    def _start(self, arguments: Sequence[str]) -> subprocess.Popen[str]:
        own = {f"{prefix}{name}" for prefix in ("DBT_", "DBT_ENGINE_") for name in _OWN_VARIABLES}
        variables = {name: value for name, value in os.environ.items() if name not in own}
        try:
            return subprocess.Popen(
                [*self._program, *arguments],
                env={"DBT_DISABLE_VERSION_CHECK": "true", **variables},
                stdout=subprocess.PIPE,
                encoding="utf-8",
                errors="replace",
                preexec_fn=_ignore_termination,  # noqa: PLW1509  this process has no threads
            )
        except OSError as error:
            if error.errno == errno.E2BIG:
                raise Failure("too many nodes to name to dbt 2; run them all with `prime run retry`", FAILED) from None
            raise Failure(f"{self._program[-1]} cannot be started: {error.strerror}", NOT_INSTALLED) from None


def _ignore_termination() -> None:
    """Let dbt survive the SIGTERM that a stop sends to all processes of the attempt."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)


def _event_in(line: str) -> dict[str, Any] | None:
    try:
        event = json.loads(line)
    except ValueError:
        return None
    return event if isinstance(event, dict) and isinstance(event.get("info"), dict) else None


def _is_set(arguments: Sequence[str], flags: Sequence[str], name: str) -> bool:
    return any(flag in arguments for flag in flags) or (variable(name) or "").lower() in ("true", "1")


def refreshes_all(arguments: Sequence[str]) -> bool:
    """Return whether dbt itself is told to refresh the selected models."""
    return _is_set(arguments, ("--full-refresh", "-f"), "FULL_REFRESH")

"""What the process of a task does in the same way for every version of Airflow: its log, callbacks and debugger."""

from __future__ import annotations

import gc
import importlib
import os
import re
import sys
import tempfile
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import TracebackType
from typing import Any, Final, TextIO

from prime._contract import DEBUGGER

BOOKKEEPING: Final = (
    "::group::",
    "::endgroup::",
    "Exporting env vars",
    "Marking task as",
    "Pushing xcom",
    "Filling up",
    "Skipping masking",
    "empty cryptography key",
)
"""The beginnings of Airflow's log messages that say nothing about the task."""
_CALLERS: Final = re.compile(
    r"-packages/airflow/(sdk|models|utils|decorators|(providers/standard/)?operators/python)\b"
)


class Start:
    """The time in which Airflow and the DAG file are imported. Its output is held back, and shown if it fails.

    The collector of garbage pauses meanwhile: the imports create no garbage, and would take a quarter longer.

    freezes: whether it ignores the objects of the imports afterwards. The exit of a warm task looks for files there.
    """

    def __init__(self, *, freezes: bool) -> None:
        gc.disable()
        self._freezes = freezes
        self._file = tempfile.TemporaryFile(dir=os.environ["AIRFLOW_HOME"])  # noqa: SIM115  until `end`
        self._outputs = {} if sys.stdin.isatty() else {number: os.dup(number) for number in (1, 2)}
        for number in self._outputs:
            os.dup2(self._file.fileno(), number)

    def end(self, *, failed: bool = False) -> None:
        """Let the output through from now on. Only the first call has an effect."""
        if self._file.closed:
            return
        sys.stdout.flush()
        sys.stderr.flush()
        for number, descriptor in self._outputs.items():
            os.dup2(descriptor, number)
            os.close(descriptor)
        with self._file as file:
            file.seek(0)
            sys.stderr.write(file.read().decode(errors="replace") if failed else "")
        if self._freezes:
            gc.freeze()
        gc.enable()


def import_modules(names: str) -> None:
    """Import modules that most tasks need, as far as this version of Airflow has them. names: with spaces between."""
    for name in names.split():
        with suppress(ModuleNotFoundError):
            importlib.import_module(name)


class _Masked:
    """A stream that masks what Airflow knows to be secret."""

    def __init__(self, stream: TextIO, redact: Callable[[str], str]) -> None:
        self._stream = stream
        self.redact = redact

    def write(self, text: str) -> int:
        self._stream.write(self.redact(text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def mask_output(redact: Callable[[str], str]) -> None:
    """Mask what a task prints, as Airflow does. prime does not know the values of a secrets backend."""
    sys.stdout = _Masked(sys.stdout, redact)
    sys.stderr = _Masked(sys.stderr, redact)


def cause_of(error: object) -> str:
    """Return one line that names an error, masked as the output is."""
    text = f"{type(error).__name__}: {error}" if isinstance(error, BaseException) else str(error)
    return " ".join(getattr(sys.stdout, "redact", str)(text).split())[:1000]


def own_part(error: BaseException) -> tuple[type[BaseException], BaseException, TracebackType | None]:
    """Return an error for the log, without the frames in which Airflow calls the task."""
    frames = error.__traceback__
    while frames is not None and frames.tb_next is not None and _CALLERS.search(frames.tb_frame.f_code.co_filename):
        frames = frames.tb_next
    return type(error), error.with_traceback(frames), frames


def call_back(dag: Any, context: Any, result: str, reason: str) -> str:
    """Call the DAG's callbacks for `success` or `failure`. Return the last error, "" if there is none."""
    callbacks = getattr(dag, f"on_{result}_callback")
    cause = ""
    context["reason"] = reason
    listed_callbacks = callbacks if isinstance(callbacks, list) else [callbacks]
    for callback in listed_callbacks:
        cause = cause_of_call(callback, context) or cause
    return cause


def cause_of_call(callback: Callable[..., object], *arguments: object) -> str:
    """Call a callback. If it raises an error, log the traceback and return the cause; otherwise return ""."""
    try:
        callback(*arguments)
    except Exception as error:
        traceback.print_exc()
        return cause_of(error)
    return ""


def debug(task: Any) -> bool:
    """For `prime job exec --debug`: stop in the task's function, or in `execute` of its operator. Return if it does."""
    if debugs := bool(os.environ.pop(DEBUGGER, "")):
        from prime._task import stop_in

        given: Mapping[str, Any] = getattr(task, "partial_kwargs", {})
        function = getattr(task, "python_callable", None) or given.get("python_callable")
        mapped = getattr(task, "operator_class", None)
        operator: Any = mapped if isinstance(mapped, type) else type(task)
        stop_in(function or operator.execute)
    return debugs


def debug_failure(error: BaseException) -> None:
    """For `prime job exec --debug`: stop where the task has raised an error, unless the user has left the debugger."""
    from prime._task import stop_at

    if type(error).__name__ != "BdbQuit" and not isinstance(error, KeyboardInterrupt | SystemExit):
        stop_at(own_part(error)[1])

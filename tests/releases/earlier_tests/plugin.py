"""A plugin of pytest that records each failure. It is copied among the earlier tests, so it imports no other helper."""

from __future__ import annotations

import json
import traceback
from collections.abc import Generator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final, NoReturn

import pytest

FAILURES: Final = "failures.jsonl"


class GoneError(Exception):
    """An earlier test has used an internal name that today's source lacks."""


class Gone:
    """The stand-in for such a name. It lets the other tests of the same file run."""

    def __init__(self, path: str) -> None:
        self._gone_path = path

    def _refuse(self, *_values: object, **_named: object) -> NoReturn:
        raise GoneError(self._gone_path)

    __call__ = __iter__ = __getitem__ = __bool__ = __str__ = __eq__ = __instancecheck__ = _refuse
    __hash__ = object.__hash__

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith(("_", "pytest")):  # pytest looks for fixtures and marks in each global
            raise AttributeError(name)
        self._refuse()


@dataclass(frozen=True, slots=True)
class Failure:
    """A test that has failed, or a file that could not be imported.

    Attributes:
        frames: the file, line and statement of each call in the tests or the program, outermost first.
        is_gone: whether the cause is a `GoneError`.
        details: pytest's own report, with the captured output.
    """

    test: str
    error: str
    frames: list[tuple[str, int, str]]
    is_gone: bool
    details: str


def _cause(error: BaseException) -> BaseException:
    """Return the exception that pytest or a task group has wrapped."""
    if isinstance(error, BaseExceptionGroup):
        return _cause(error.exceptions[0])
    if isinstance(error, pytest.Collector.CollectError) and error.__cause__ is not None:
        return error.__cause__
    return error


def _frames(error: BaseException, root: Path) -> list[tuple[str, int, str]]:
    frames = []
    for frame in traceback.extract_tb(error.__traceback__):
        file = Path(frame.filename)
        is_library = "site-packages" in file.parts
        if file.is_relative_to(root) and not is_library and frame.filename != __file__:
            frames.append((file.relative_to(root).as_posix(), frame.lineno or 0, frame.line or ""))
    return frames


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    """Run the tests with a browser last. Playwright keeps an event loop running, in which `asyncio.run` fails."""
    yield
    items.sort(key=lambda item: "browser" in getattr(item, "fixturenames", ()))


def pytest_exception_interact(node: pytest.Item | pytest.Collector, call: pytest.CallInfo[Any], report: Any) -> None:
    assert call.excinfo is not None
    root = node.config.rootpath
    error = _cause(call.excinfo.value)
    captured = [f"--- {title}\n{text}" for title, text in report.sections]
    failure = Failure(
        test=node.nodeid,
        error=f"{type(error).__name__}: {error}",
        frames=_frames(error, root),
        is_gone=isinstance(error, GoneError),
        details="\n".join((report.longreprtext, *captured)),
    )
    with (root / FAILURES).open("a") as file:
        print(json.dumps(asdict(failure)), file=file)

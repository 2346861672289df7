"""The default of `logging` in a task: the project's own code prints INFO, and each line has its level.

It adds no handler, so `basicConfig` and `dictConfig` work as in any program, and a level that the user sets wins.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from types import ModuleType

_project = ""


def set_default(project: str) -> None:
    """Set the default when `logging` is first imported, which takes longer than a short function. project: a folder."""
    global _project  # noqa: PLW0603  logging is set up once for the process
    is_set = bool(_project)
    _project = project
    if is_set:  # by a fork server, before its libraries made their loggers
        return
    if "logging" in sys.modules:
        _configure()
    else:
        sys.meta_path.insert(0, _AtImport())


class _AtImport:
    """A finder that finds `logging` as Python does, and configures it after its code has run."""

    def find_spec(self, name: str, *_more: object) -> ModuleSpec | None:
        if name != "logging":
            return None
        from importlib.machinery import PathFinder

        spec = PathFinder.find_spec(name)
        if spec is None or spec.loader is None:
            return None
        execute = spec.loader.exec_module

        def exec_module(module: ModuleType) -> None:
            execute(module)
            _configure()

        spec.loader.exec_module = exec_module  # type: ignore[method-assign]
        return spec


class _Default(int):
    """The level of the root logger until the user sets one."""


def _configure() -> None:
    import logging

    def is_wanted(record: logging.LogRecord) -> bool:
        if record.levelno >= logging.WARNING or record.pathname.startswith(_project):
            return True
        return not isinstance(logging.getLogger(record.name).getEffectiveLevel(), _Default)

    class Logger(logging.Logger):
        def __init__(self, name: str, level: int | str = logging.NOTSET) -> None:
            super().__init__(name, level)
            self.addFilter(is_wanted)

    logging.setLoggerClass(Logger)
    logging.root.addFilter(is_wanted)
    logging.root.setLevel(_Default(logging.INFO))
    if logging.lastResort is not None:  # it prints while there is no handler
        logging.lastResort.setLevel(logging.NOTSET)
        logging.lastResort.setFormatter(logging.Formatter("%(levelname)s %(name)s: %(message)s"))

"""The executor of tests: an attempt does nothing and ends with the result that the test has chosen.

The result comes in the environment, as JSON: `exit_code`, `output`, `errors`, `outputs`, `files`, `takes_s`.
"""

from __future__ import annotations

import asyncio
import json
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from executors.base import AttemptSpec, Started
from executors.errors import ExecutorError
from executors.mock import MockExecutor

NAME: Final = "given"
RESULT: Final = "PRIME_TEST_RESULT"
_FOLDER: Final = getattr(os, "O_PATH", os.O_RDONLY) | os.O_DIRECTORY | os.O_NOFOLLOW


class GivenExecutor(MockExecutor):
    """`executors.base.Executor` for chosen results."""

    async def start(self, spec: AttemptSpec) -> Started:
        """See `Executor.start`. Raises ExecutorError."""
        result: dict[str, Any] = json.loads(spec.environment[RESULT])
        await asyncio.to_thread(_write, spec.directory, result)
        environment = {
            "MOCK_OUTPUT": result["output"],
            "MOCK_ERRORS": result["errors"],
            "MOCK_EXIT_CODE": str(result["exit_code"]),
            "MOCK_DURATION_MS": str(round(result["takes_s"] * 1000)),
        }
        return await super().start(replace(spec, environment=environment))


def _write(directory: Path, result: dict[str, Any]) -> None:
    """Write what the work would have left."""
    if result["outputs"]:
        (directory / "out" / "outputs.json").write_text(json.dumps(result["outputs"]))
    for path, text in result["files"].items():
        try:
            _write_file(Path(path), text)
        except OSError as error:
            raise ExecutorError(f"given: {path} cannot be written: {error.strerror}; links are not followed") from error


def _write_file(file: Path, text: str) -> None:
    """Write a file, with its folders. Real tasks of the test write there too, so no link on the way is followed."""
    folder = os.open(file.anchor, _FOLDER)
    try:
        for part in file.parts[1:-1]:
            with suppress(FileExistsError):
                os.mkdir(part, dir_fd=folder)
            above, folder = folder, os.open(part, _FOLDER, dir_fd=folder)
            os.close(above)
        with suppress(FileNotFoundError):
            os.unlink(file.name, dir_fd=folder)
        with os.fdopen(os.open(file.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666, dir_fd=folder), "w") as new:
            new.write(text)
    finally:
        os.close(folder)

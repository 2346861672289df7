"""The check for windows that prime and Optimus would compute differently while both run a project."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Position, Problem
from agent.jobspec.files.project import runs_elsewhere

_IGNORED: Final = ("task.window.shift_by", "task.window.location", "task.window.preset")  # by Optimus, in a this.yaml


def inherited_window_problems(bundle: Bundle, file: str, positions: Mapping[str, Position]) -> list[Problem]:
    """Return an error for each such key that a job inherits, as long as another scheduler runs it."""
    inherited = [key for key in _IGNORED if key in positions and positions[key].file != file]
    if not (inherited and runs_elsewhere(bundle.variables)):
        return []
    message = "Optimus ignores this key in a this.yaml, so it would load another window than prime"
    hint = "remove it to keep Optimus' window, or move it to each job.yaml"
    return [Problem(*positions[key], key, message, hint=hint) for key in inherited]

"""The command that starts a module of prime."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from agent.util import python


def test_a_child_ignores_the_current_folder_and_is_as_isolated_as_its_parent(tmp_path: Path) -> None:
    (tmp_path / "calendar.py").write_text("raise SystemExit(9)\n")
    command = python.python_command("calendar", "2026", "1")
    assert subprocess.run(command, cwd=tmp_path, capture_output=True, check=False).returncode == 0
    start = (
        f"import os, runpy; c = runpy.run_path({python.__file__!r})['python_command']('calendar'); os.execv(c[0], c)"
    )
    isolated = [sys.executable, "-I", "-S", "-c", start]  # as the single-file program starts
    assert subprocess.run(isolated, env={"PYTHONPATH": str(tmp_path)}, capture_output=True, check=False).returncode == 0

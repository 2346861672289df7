"""Prints the versions that a task would get for `in/wanted.txt`. Those in `in/pins.txt` are kept where they fit."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final

from prime._contract import CACHE, UV

from . import environment
from .uv_settings import build_variables, with_pip_settings

LIMIT_S: Final = 300

if __name__ == "__main__":
    python, settings = environment.prepare(), with_pip_settings(os.environ)
    variables = build_variables(settings, Path(settings[CACHE]), python.parents[1], locked=False)
    command = [settings.get(UV) or "uv", "pip", "compile", "wanted.txt", "--output-file", "pins.txt", "--quiet"]
    try:
        subprocess.run([*command, "--python", str(python)], env=variables, check=True, timeout=LIMIT_S)
    except subprocess.TimeoutExpired:
        environment.fail(f"uv has found no versions within {LIMIT_S} s")
    except subprocess.CalledProcessError as error:
        raise SystemExit(error.returncode) from None
    print(Path("pins.txt").read_text())  # noqa: T201

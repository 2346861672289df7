"""Prints the packages that a task would get for `in/wanted.txt`. Versions in `in/pylock.toml` stay where they fit."""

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
    python = environment.prepare()
    settings = with_pip_settings(os.environ)
    variables = build_variables(settings, Path(settings[CACHE]), python.parents[1], locked=False)
    command = [settings.get(UV) or "uv", "pip", "compile", "wanted.txt", "--output-file", "pylock.toml", "--quiet"]
    command += Path("options.txt").read_text().split()
    try:
        subprocess.run([*command, "--python", str(python)], env=variables, check=True, timeout=LIMIT_S)
    except subprocess.TimeoutExpired:
        environment.fail(f"uv did not resolve the package versions within {LIMIT_S} s")
    except subprocess.CalledProcessError as error:
        raise SystemExit(error.returncode) from None
    print(Path("pylock.toml").read_text())  # noqa: T201

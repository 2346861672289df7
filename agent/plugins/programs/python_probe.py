"""Fails unless uv can make an environment with the config PYTHON now. An environment in the cache is no proof."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from prime._contract import CACHE, UV

from .uv_settings import build_variables, with_pip_settings

if __name__ == "__main__":
    settings = with_pip_settings(os.environ)
    folder = Path(settings["JOB_DIR"], "probe")
    variables = build_variables(settings, Path(settings[CACHE]), folder, locked=False)
    command = [settings.get(UV) or "uv", "venv", "--quiet", "--no-project", "--python", settings["PYTHON"]]
    raise SystemExit(subprocess.run([*command, str(folder)], cwd=folder.parent, env=variables, check=False).returncode)

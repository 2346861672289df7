"""Packages of npm that only tests need: TypeScript as a checker, axe-core, and an OIDC provider."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).parents[3]
FOLDER: Final = ROOT / ".venv" / "npm"
PACKAGES: Final = (
    "axe-core@4.14.2",
    "oidc-provider@9.17.0",
    "openapi-typescript@7.13.0",
    "typescript@5.9.3",  # the newest that openapi-typescript accepts
    "typescript-checker@npm:typescript@7.1.2",
)
INSTALL_S: Final = 300


def node_packages() -> Path:
    """The folder of the installed packages. Skips without npm; fails where CI=true."""
    stamp = FOLDER / "installed"
    wanted = " ".join(PACKAGES)
    if stamp.exists() and stamp.read_text() == wanted:
        return FOLDER / "node_modules"
    if shutil.which("npm") is None:
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)("no npm on PATH; install Node.js 26")
    FOLDER.mkdir(parents=True, exist_ok=True)
    command = ("npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", str(FOLDER), *PACKAGES)
    subprocess.run(command, check=True, capture_output=True, timeout=INSTALL_S)
    stamp.write_text(wanted)
    return FOLDER / "node_modules"


if __name__ == "__main__" and shutil.which("npm"):
    node_packages()

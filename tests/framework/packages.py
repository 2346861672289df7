"""Programs of the distribution that tests start, installed where that may be done."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

INSTALL: Final = Path(__file__).parents[2] / "scripts" / "apt-install"
INSTALL_TIMEOUT_S: Final = 300


def install(package: str) -> bool:
    """As root on Debian or Ubuntu; returns False elsewhere."""
    if os.geteuid() != 0 or shutil.which("apt-get") is None:
        return False
    subprocess.run([str(INSTALL), package], check=True, capture_output=True, timeout=INSTALL_TIMEOUT_S)
    return True


def need(program: str, package: str) -> None:
    """Install a missing program if possible. Otherwise skip the test, or fail it where CI=true."""
    if shutil.which(program) is None and not install(package):
        give_up = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        give_up(f"no {program}; run: sudo apt-get install {package}")

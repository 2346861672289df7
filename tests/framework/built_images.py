"""What the Dockerfile of `prime init --image` needs on a machine that reaches no registry of images."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from agent.plugins.programs.uv_settings import with_pip_settings

ROOT: Final = Path(__file__).parents[2]
BASE: Final = "prime-test-uv:1"
_SOURCE: Final = ("pyproject.toml", "README.md", "LICENSE", "agent", "consensus", "executors", "prime", "transport")


def make_base(docker_host: str, lines: str = "") -> None:
    """Build BASE, a stand-in for uv's image, from Debian's Python and this uv. lines: more of its Dockerfile."""
    own = os.environ | {"DOCKER_HOST": docker_host}
    subprocess.run([ROOT / "scripts/base-image", "prime-test-debian:1"], env=own, check=True)
    index = with_pip_settings(os.environ).get("UV_DEFAULT_INDEX", "")
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(Path(sys.executable).with_name("uv"), folder)
        text = f"FROM prime-test-debian:1\nCOPY uv /usr/bin/\nENV UV_SYSTEM_CERTS=1\n{lines}\n"
        Path(folder, "Dockerfile").write_text(text + (f"ENV UV_DEFAULT_INDEX={index}\n" if index else ""))
        subprocess.run(["docker", "build", "--tag", BASE, folder], env=own, check=True)


def copy_source(folder: Path) -> Path:
    """Copy what an installation of prime needs to a new folder, and return that."""
    folder.mkdir()
    for name in _SOURCE:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / name, folder)
    return folder

"""`scripts/demo` tells its story briefly, can keep its cluster running, and notices a wrong report."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

ROOT = Path(__file__).parents[3]

pytestmark = [pytest.mark.walk, pytest.mark.timeout(900)]


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """The files of the demo, with the prime that is already installed."""
    shutil.copytree(ROOT / "examples" / "rentals", tmp_path / "examples" / "rentals")
    (tmp_path / "scripts").mkdir()
    shutil.copy(ROOT / "scripts" / "demo", tmp_path / "scripts")
    (tmp_path / "scripts" / "setup").symlink_to(shutil.which("true"))
    (tmp_path / ".venv").symlink_to(ROOT / ".venv")
    return tmp_path


def test_the_demo_is_short_and_can_keep_its_cluster_running(clone: Path) -> None:
    command = [clone / "scripts" / "demo", "--keep"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
    ) as demo:
        lines = []
        try:
            for line in demo.stdout:
                sys.stdout.write(line)  # pytest shows it after a failure
                lines.append(line.rstrip("\n"))
                if line.startswith("CLI:"):
                    break
            address = lines[-2].removeprefix("Web UI:").strip()
            with build_opener(ProxyHandler({})).open(address, timeout=60) as page:
                assert b"<title>" in page.read()
        finally:
            os.killpg(demo.pid, signal.SIGTERM)
    assert len(lines) <= 70
    assert max(len(line) for line in lines if not line.startswith("Project:")) <= 100
    assert any(line.startswith("announce | ") for line in lines), "the hook's output"
    assert "extract  +  +  +  X  +  +  +" in lines
    with pytest.raises(OSError, match="refused"):
        build_opener(ProxyHandler({})).open(address, timeout=60)


def test_the_demo_fails_if_the_report_is_wrong(clone: Path) -> None:
    jobs = clone / "examples" / "rentals" / "jobs" / "rental_jobs.py"
    jobs.write_text(jobs.read_text().replace("cents / 100", "cents / 10"))
    done = subprocess.run([clone / "scripts" / "demo"], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "Harbour|10|424|736.00" in done.stderr

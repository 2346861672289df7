"""`make earlier-tests`, on a small repository whose program has changed since its release."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.releases.earlier_tests.session import PATCHES, run
from tests.releases.installations import PACKAGES

TESTS = """
import subprocess, sys
from agent import limits
from agent.limits import (
    MOST,
    unit,
    dropped,
)
from tests.harness import start

def test_moved(monkeypatch):
    assert (MOST, unit(), limits.MOST) == (3, "days", 3)
    monkeypatch.setattr("agent.limits.MOST", 4)
    assert limits.MOST == 4

def test_command():
    assert subprocess.check_output([sys.executable, "-m", "agent.main"], text=True) == "3 days\\n"

def test_gone():
    assert dropped()

def test_harness():
    assert start() == "started"
"""
LIMITS = '"""The limits of the program, which the release has in one file."""\nMOST = 3\n'
RELEASED = {
    **{f"{package}/__init__.py": "" for package in (*PACKAGES, "tests")},
    "pyproject.toml": "[tool.pytest.ini_options]\n",
    "requirements.lock": "",
    "agent/limits.py": f"{LIMITS}def unit(): return 'days'\ndef dropped(): return True\n",
    "agent/main.py": "def start(): return 'started'\nprint('3 days')\n",
    "tests/harness.py": "from agent import main\ndef start(): return main.start()\n",
    "tests/cli/__init__.py": "",
    "tests/cli/test_days.py": TESTS,
    "tests/cli/test_public.py": "from prime.shop import job\n",
    "tests/test_inside.py": "def test_inside(): assert False\n",
    "prime/shop.py": "def job(): return 'a public name'\n",
}
TODAY = {
    "agent/core/__init__.py": "",
    "agent/core/bounds.py": LIMITS,
    "agent/units.py": "def unit(): return 'days'\n",
    "agent/main.py": "def start(clock): return 'started'\nprint('4 days')\n",
    "tests/harness.py": "from agent import main\ndef start(): return main.start(None)\n",
    "tests/cli/test_days.py": TESTS.replace("3 days", "4 days"),
    "prime/jobs.py": RELEASED["prime/shop.py"],
}


def commit(root: Path, files: dict[str, str], subject: str) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    author = ("-c", "user.name=tests", "-c", "user.email=tests@example.com", "-c", "commit.gpgsign=false")
    for words in (("init", "-q"), ("add", "."), (*author, "commit", "-qm", subject)):
        subprocess.run(["git", "-C", root, *words], check=True)


@pytest.fixture
def clone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)  # the checks set options of those plugins
    commit(tmp_path, RELEASED, "Release")
    (tmp_path / "agent/limits.py").unlink()
    (tmp_path / "prime/shop.py").unlink()
    commit(tmp_path, TODAY, "Count another day")
    return tmp_path


@pytest.mark.no_cover
def test_earlier_tests_find_the_breaks_of_todays_program_and_the_report_has_each_cause(
    clone: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(clone, "HEAD~", []) == 1

    summary, command, harness, public, gone = capfd.readouterr().out.split("\n== ")
    assert "3 failed, 1 passed" in summary
    assert "tests/cli/test_days.py:17: assert subprocess" in command
    assert "'4 days\\n' == '3 days\\n'" in command
    assert '+    assert subprocess.check_output([sys.executable, "-m", "agent.main"], text=True) == "4 days' in command
    assert "Count another day" in command
    assert "--current tests/harness.py" in harness
    assert "No module named 'prime.shop'" in public
    assert "GoneError: agent.limits.dropped" in gone
    (details,) = (clone / "build").iterdir()
    assert "test_harness" in details.read_text()


@pytest.mark.no_cover
def test_a_part_of_the_earlier_tests_runs_with_a_helper_of_today(
    clone: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    part = ["tests/cli/test_days.py", "-k", "moved or harness"]
    assert run(clone, "HEAD~", part, current=["tests/harness.py"]) == 0
    assert "2 passed, 2 deselected" in capfd.readouterr().out


@pytest.mark.no_cover
def test_a_patch_adapts_a_helper_of_the_release(clone):
    patch = """\
--- a/tests/harness.py
+++ b/tests/harness.py
@@ -1,2 +1,2 @@
 from agent import main
-def start(): return main.start()
+def start(): return main.start(None)
"""
    commit(clone, {f"{PATCHES}/HEAD~2.patch": patch}, "Adapt the harness")

    assert run(clone, "HEAD~2", ["tests/cli/test_days.py", "-k", "harness"]) == 0

"""The wheel prime-client, alone in an environment."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from agent import __version__
from tests.e2e.agents import AgentProcess

ROOT = Path(__file__).parents[2]
JOBS = """
import prime

@prime.job(cron="0 2 * * *", start="2026-01-01", window="1d", state={"last": 0}, writes=["shop.orders"])
def orders(state: prime.State, run):
    state["last"] += 1
    prime.wrote("shop.orders", rows=1)
    if run.day.day == 2:
        raise prime.Skip("closed")
    return str(run.day)
"""
UNIT_TEST = """
import unittest
import prime
from shop_jobs import orders

class Orders(unittest.TestCase):
    def test_a_day(self):
        state = {"last": 7}
        self.assertEqual((orders(state, prime.Run.of("2026-03-01")), state), ("2026-03-01", {"last": 8}))
        self.assertRaises(prime.Skip, orders, state, prime.Run.of("2026-03-02"))
"""
PROGRAM = """
import json, sys
import prime

client = prime.Client("p", sys.argv[1])
print(json.dumps(client.value(client.run("answer", key="order-17"))))
"""
IMPORTS = """
import importlib, importlib.metadata, pkgutil, prime

for module in pkgutil.iter_modules(prime.__path__, "prime."):
    importlib.import_module(module.name)
print(*(package.name for package in importlib.metadata.distributions()))
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel, built from a copy of the source."""
    source = tmp_path_factory.mktemp("source")
    generated = shutil.ignore_patterns("build", "*.egg-info", "__pycache__")
    for folder in ("prime", "deploy/client"):
        shutil.copytree(ROOT / folder, source / folder, ignore=generated)
    (source / "agent").symlink_to(ROOT / "agent")
    build = "from setuptools.build_meta import build_wheel; build_wheel('.')"
    subprocess.run([sys.executable, "-c", build], cwd=source / "deploy/client", check=True)
    return source / f"deploy/client/prime_client-{__version__}-py3-none-any.whl"


@pytest.fixture(scope="module")
def python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The interpreter of a new environment with that wheel. Without an index, any dependency would fail."""
    folder = tmp_path_factory.mktemp("environment")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    install = ["-m", "uv", "pip", "install", "--no-index", "--no-cache", "--python", folder / "bin/python", wheel]
    subprocess.run([sys.executable, *install], check=True)
    return folder / "bin/python"


def test_it_has_the_whole_package_and_nothing_else(wheel: Path, python: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = {name for name in archive.namelist() if ".dist-info/" not in name}
    assert names == {"prime/py.typed", *(f"prime/{file.name}" for file in ROOT.glob("prime/*.py"))}
    assert subprocess.check_output([python, "-I", "-c", IMPORTS], text=True) == "prime-client\n"
    assert not python.with_name("prime").exists()


def test_it_is_enough_for_the_unit_test_of_a_job(python: Path, tmp_path: Path) -> None:
    (tmp_path / "shop_jobs.py").write_text(JOBS)
    (tmp_path / "test_shop.py").write_text(UNIT_TEST)
    subprocess.run([python, "-E", "-m", "unittest", "test_shop.Orders.test_a_day"], cwd=tmp_path, check=True)


def test_it_is_enough_to_start_a_run_and_read_its_value(python: Path, agent: AgentProcess) -> None:
    agent.apply("answer", """echo '{"total": 42}' > "$JOB_DIR/out/outputs.json" """)
    assert json.loads(subprocess.check_output([python, "-I", "-c", PROGRAM, agent.url])) == {"total": 42}

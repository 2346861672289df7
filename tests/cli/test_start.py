"""A command loads what it needs, and no more: how long it takes to begin is how much it imports."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

import agent
from tests.cli.terminal import SHOP, UNUSED_URL

pytestmark = pytest.mark.no_cover  # measured, each process takes twice as long to start

# Each of these, or what it brings, takes longer than all the rest of the command.
HEAVY = {"aiohttp", "asyncio", "cryptography", "docker", "kubernetes", "msgspec", "peewee", "zmq"}
AGENTS = {
    "agent.config.settings",
    "agent.daemon.main",
    "agent.jobspec.files.job",
    "agent.jobspec.jobspec",
    "agent.jobspec.template",
    "executors",
}
CLIENTS = {"agent.client.client", "http.client", "importlib.metadata", "json", "logging", "ssl", "urllib3", "yaml"}
OTHER_COMMANDS = {"agent.cli.commands.job_exec", "agent.cli.commands.problems", "agent.cli.project.apply"}

PROGRAM = """
import json, sys
sys.argv = ["prime", *sys.argv[1:]]
before = set(sys.modules)  # an editable installation brings its own
from agent.cli.main import main
try:
    main()
finally:
    print(json.dumps(sorted(sys.modules.keys() - before)))
"""


def test_a_package_that_shares_its_files_is_warned_of(tmp_path: Path) -> None:
    (tmp_path / "agent").symlink_to(Path(agent.__file__).parent)
    command = [sys.executable, "-m", "agent.cli.main", "version"]
    told = []
    for _ in range(2):
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        assert done.stdout == f"prime {agent.__version__}\n"
        told.append("pip uninstall prime-client prime-engine" in done.stderr)
        (tmp_path / "prime_client-0.1.0.dist-info").mkdir(exist_ok=True)
    assert told == [False, True]


@pytest.mark.parametrize(
    ("words", "unwanted", "wanted"),
    [
        (["--help"], HEAVY | AGENTS | CLIENTS, "click"),
        (["--host", UNUSED_URL, "job", "run", "sales.daily-orders"], HEAVY | AGENTS, "urllib3"),
        (["--host", UNUSED_URL, "job", "list"], HEAVY | AGENTS | OTHER_COMMANDS, "urllib3"),
        (["--host", UNUSED_URL, "run", "list"], HEAVY | AGENTS | OTHER_COMMANDS, "urllib3"),
        (["agent", "start", "--executors", "unknown"], {"peewee", "psycopg"}, "agent.executor_registry"),
    ],
)
def test_a_command_does_not_load_what_it_does_not_use(words: list[str], unwanted: set[str], wanted: str) -> None:
    command = [sys.executable, "-c", PROGRAM, *words]
    done = subprocess.run(command, cwd=SHOP, capture_output=True, text=True, check=False)
    loaded = set(json.loads(done.stdout.splitlines()[-1]))
    assert wanted in loaded
    assert sorted(unwanted & loaded) == []


def test_reading_the_project_name_from_a_prime_yaml_loads_no_specs(tmp_path: Path) -> None:
    (tmp_path / "prime.yaml").write_text("project: shop\njobs: {export: {run: x}}")
    command = [sys.executable, "-c", PROGRAM, "--host", UNUSED_URL, "job", "list"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    loaded = set(json.loads(done.stdout.splitlines()[-1]))
    assert "agent.jobspec.files.project" in loaded
    assert sorted((HEAVY | AGENTS) & loaded) == []

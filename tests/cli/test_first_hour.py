"""What a new user sees of Python jobs: causes, warnings, progress bars, diffs and advice."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.functions import folder, ok
from tests.cli.terminal import on_terminal, prime
from tests.plugins.attempts import write

__all__ = ["folder"]
pytestmark = [pytest.mark.system, pytest.mark.e2e]

JOBS = r"""
import atexit, sys, prime

class Bar:
    def __init__(self): print("\r 50%|#", end="", file=sys.stderr)
    def __del__(self): print("\r 50%|#", file=sys.stderr)

@prime.job(cron="0 2 * * *", start="2025-03-01", schedule={"end_date": "2025-03-03"}, window="1d")
def orders():
    atexit.register(print, "\r 50%|#", file=sys.stderr)
    raise KeyError("amount")

@prime.job
def quota():
    bar = Bar()
    raise prime.Fail("used up")

@prime.job(hooks=[{"name": "shell", "hooktype": "fail", "config": {"SCRIPT": "true"}}])
def load(fails: bool = False):
    for page in range(1, 31):
        print(f"\rpage {page}/30", end="", file=sys.stderr, flush=True)
    print(file=sys.stderr)
    assert not fails
    print("row\n" * 5000)
    return 7

@prime.job(after=load)
def report(load):
    assert load == 7

@prime.job(cron="0 2 * * *", start="2025-03-01", schedule={"end_date": "2025-03-03"})
def snapshot(): ...
"""
SCRIPT = "{version: 3, name: script, owner: me, task: {name: python}}"


def test_a_failure_is_reported_by_its_exception(ask, folder):
    write(folder, {"jobs/jobs.py": JOBS})
    assert "DSTART" not in ok(ask, "job", "apply").err
    ask("backfill", "orders", "--day", "2025-03-01", "--yes", "--wait")
    for words in (("problems", "--job", "orders"), ("run", "explain", "orders")):
        said = ask(*words).out
        assert (said.count("KeyError: 'amount'"), "50%" in said) == (1, False)
    ask("job", "run", "quota", "--wait")
    assert ok(ask, "run", "logs", "quota").out.splitlines()[-1] == "used up"


def test_an_on_demand_run_shows_its_exception(ask, folder):
    write(folder, {"jobs/jobs.py": JOBS})
    ok(ask, "job", "apply")
    waited = ask("job", "run", "load", "--param", "fails=True", "--wait")
    assert (waited.code, "AssertionError" in waited.err, "prime run logs" in waited.err) == (1, True, True)
    assert ok(ask, "run", "explain", "load").out.count("AssertionError") == 1

    pipeline = ok(ask, "job", "run", "load", "--downstream", "--param", "fails=True").out.split()[0]
    assert ask("run", "wait", pipeline).code == 1
    assert "load/python: AssertionError" in ok(ask, "run", "explain", pipeline).out


def test_left_files_are_shown_with_the_run_and_bars_only_in_their_final_state(ask, folder, agent):
    script = {"jobs/script/job.yaml": SCRIPT, "jobs/script/assets/main.py": "open('out.csv', 'w').close()"}
    write(folder, {"jobs/jobs.py": JOBS, **script})
    ok(ask, "job", "apply")
    held = ask("job", "run", "script", "--wait")
    assert (held.code, "keep: [out.csv]" in held.out) == (1, True)
    ok(ask, "job", "run", "load", "--downstream", "--wait")
    assert "warning" not in ok(ask, "run", "show", "report").out

    for options in ((), ("--instance", "python"), ("--follow",), ("--follow", "--instance", "python")):
        words = ("run", "logs", "load", "--stream", "stderr", *options)
        assert "\rpage 1/30\rpage 2/30" in ok(ask, *words).out
        said = on_terminal(*words, "--host", agent.url, folder=folder)
        assert (said.count("page "), "page 30/30" in said, "\\r" in said) == (1, True, False)

    ask("job", "run", "load", "--param", "fails=true", "--wait")
    rows = ok(ask, "run", "diff", "load").out.partition("\n\n")[0].splitlines()[2:]
    assert rows[0].startswith("params.fails")
    assert {row.split()[0] for row in rows if row.endswith("shell")} == {"state", "exit_code"}


def test_a_probe_asks_prime_host_unless_an_agent_is_configured_here(agent, tmp_path):
    nowhere = {"PRIME_DATA_DIR": "", "PRIME_CONFIG": "", "PRIME_HOST": agent.url}
    assert prime("agent", "ready", "--wait", env=nowhere).code == 0
    assert prime("agent", "ready", env={**nowhere, "PRIME_DATA_DIR": str(tmp_path)}).code == 3
    assert prime("agent", "ready", env={**nowhere, "PRIME_HOST": "ftp://agent"}).code == 2


@pytest.mark.parametrize(("upstream", "advice"), [("orders", 'after="orders"'), ("other", 'needs={"orders"')])
def test_an_argument_without_a_value_gets_advice_on_upstream_jobs(folder, upstream, advice):
    text = f"import prime\n@prime.job\ndef report(orders): ...\n@prime.job\ndef {upstream}(): ...\n"
    write(folder, {"jobs/jobs.py": text})
    said = prime("job", "validate", folder=folder)
    assert advice in said.out + said.err


@pytest.mark.parametrize(("typed", "meant"), [("deploy", "prime job apply"), ("ui", "prime open")])
def test_the_commands_of_other_tools_lead_to_ours(typed, meant):
    assert meant in prime(typed).err


def test_init_prints_the_command_after_which_the_project_resolves_prime(tmp_path):
    python = tmp_path / "my shop/.venv/bin/python"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", python.parents[1]], check=True)
    (command,) = re.findall("`import prime`, run: (.*)", prime("init", "my shop", folder=tmp_path).err)
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    for _ in range(2):
        subprocess.run(["/bin/sh", "-c", command], cwd=tmp_path, env=environment, check=True)
    subprocess.run([python, "-I", "-c", "from prime import job"], check=True)
    assert "-m venv .venv && ln" in prime("init", "other", folder=tmp_path).err

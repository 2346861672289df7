"""Functions and SQL as copies of a fork server, on a real agent. A cold start of the same task is the oracle."""

from __future__ import annotations

import gzip
import json
import os
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import prime as package
from agent.util.sizes import memory_text
from executors import procfs
from tests.cli.functions import client, folder, free_places, ok, servers
from tests.cli.project import Prime
from tests.e2e.agents import AgentProcess
from tests.executors.processes import kill
from tests.framework.waiting import until
from tests.plugins.attempts import wheel, write

__all__ = ["client", "folder", "free_places"]
pytestmark = pytest.mark.e2e

PYTHON = os.environ.get("PRIME_TEST_PYTHON", sys.executable)  # to try other versions of the libraries
PROCESS = """\
import atexit, gc, logging, os, random, signal, sys, threading, uuid
import numpy, pandas
import prime, programs

def look(token: prime.Secret):
    logging.info("of the project"), atexit.register(print, token, file=sys.stderr)
    own = ("PRIME_RUN_ID", "OPTIMUS_HOST", "WARM_START", "SCHED", "DSTART", "DEND", "EXECUTION", "START_", "END_")
    same = dict(
        variables={name: value for name, value in os.environ.items() if not name.startswith(own)},
        paths=[os.getcwd(), sys.executable, sys.path, sys.argv, prime.__file__, sys.modules["__main__"].__file__],
        python=[repr(sys.flags), sys.version, gc.isenabled(), threading.active_count(), programs.OWN, sys.stdin.read()],
        signals=[str(signal.getsignal(number)).partition(" at ")[0] for number in range(1, 32)],
        files=[sorted(os.listdir()), len(os.listdir("/proc/self/fd")), os.umask(0), os.getsid(0) == os.getpid()],
        left=[pandas.options.display.max_rows, hasattr(numpy, "left"), len(token)],
    )
    pandas.options.display.max_rows, numpy.left, os.environ["LEFT"] = 3, token, "1"
    dice = [random.random(), numpy.random.rand(), uuid.uuid4(), [*pandas.Series(range(99)).sample(9)]]
    return [__import__("json").dumps(same).replace(os.environ["JOB_DIR"], ""), *map(str, dice)]

prime.job(look)
"""


def apply(ask: Prime, folder: Path, files: dict[str, str]) -> None:
    write(folder, {"jobs/this.yaml": f"task: {{config: {{INSTALL: 'false', PYTHON: {PYTHON}}}}}", **files})
    ok(ask, "job", "apply", "--python", PYTHON)


def run(agent: AgentProcess, client: package.Client, job: str, **config: str) -> dict[str, Any]:
    """Return the attempt of a run, with the facts of its start, the run's id, and its log."""
    run_id = client.request(f"projects/{client.project}/jobs/{job}/runs", {"config": config})["run"]["id"]
    (instance,) = agent.wait_final(run_id)["instances"]
    (attempt,), log = instance["attempts"], agent.output(run_id, instance["name"]).decode()
    log = log.partition("\n")[2] if log.startswith("note: ") else log  # it names the attempt's own folder
    return {"start": "", **attempt, **attempt["facts"], "id": run_id, "log": log}


def test_a_warm_function_has_the_process_of_a_cold_one_and_its_own_random_numbers(
    agent: AgentProcess, ask: Prime, folder: Path, client: package.Client
) -> None:
    apply(ask, folder, {"jobs/jobs.py": PROCESS, "programs.py": "OWN = 1"})
    ok(ask, "secret", "set", "TOKEN", stdin="open sesame\n")
    runs = [run(agent, client, "look") for _ in range(3)]
    log = "INFO:root:of the project\n***\n"
    assert [(one["start"], one["log"]) for one in runs] == [("cold", log), ("warm", log), ("warm", log)]
    values = [client.value(one["id"]) for one in runs]
    assert json.loads(values[0][0]) == json.loads(values[1][0]) == json.loads(values[2][0])
    assert len({number for value in values for number in value[1:]}) == 12
    assert runs[0]["why_cold"] in ok(ask, "run", "show", runs[0]["id"]).out

    (server,) = servers(agent)
    (top,) = (one for one in Path(f"/proc/{server}/cwd").resolve().parents if one.parent.name == "attempts-servers")
    files = [path for path in top.rglob("*") if path.is_file()]
    assert [path for path in files if ".prime-plugin" not in path.parts] == []
    assert b"sesame" not in procfs.read_file(server, "environ")
    assert b"/pandas/" in Path(f"/proc/{server}/maps").read_bytes()

    apply(ask, folder, {"programs.py": "OWN = 'edited'"})
    edited = run(agent, client, "look")
    assert (edited["start"], servers(agent), "edited" in client.value(edited["id"])[0]) == ("warm", [server], True)


KNOWN_SIZE = """\
import time
import numpy
import prime

@prime.job(memory="64Mi")
def train():
    data = b"x" * (300 << 20)
    while time.process_time() < 1.5: pass
    return time.process_time()
"""


@pytest.mark.system
def test_a_warm_function_has_its_own_usage_and_the_commands_show_it(
    agent: AgentProcess, ask: Prime, folder: Path, client: package.Client
) -> None:
    apply(ask, folder, {"jobs/jobs.py": KNOWN_SIZE})
    assert "# memory" not in ok(ask, "job", "show", "train").out
    cold, warm = (run(agent, client, "train") for _ in range(2))
    assert warm["start"] == "warm"
    assert warm["usage"]["peak_memory_bytes"] == pytest.approx(300 * 2**20, rel=0.25)
    assert warm["usage"]["cpu_ms"] == pytest.approx(1000 * client.value(warm["id"]), rel=0.25)
    shown = ok(ask, "run", "show", warm["id"])
    assert f"{memory_text(warm['usage']['peak_memory_bytes'])} (kernel)" in shown.out
    assert "64Mi" in shown.err
    highest = max(one["usage"]["peak_memory_bytes"] for one in (cold, warm))
    assert f"{memory_text(highest)}, request 64Mi" in ok(ask, "job", "show", "train").out


ENDS = {
    "unclosed": "gzip.kept = open(OUT, 'wb'); gzip.kept.write(DATA)",
    "finalizer": "Writer.kept = Writer()",
    "thread": "threading.Timer(0.1, save).start()",
    "spawned": "multiprocessing.get_context('spawn').Process(target=save).start()",
    "error": "save(); 1 / 0",
    "text": "save(); sys.exit('why')",
    "interrupt": "save(); raise KeyboardInterrupt",
    "stopped": "\n    try: signal.raise_signal(signal.SIGTERM)\n    finally: save()",
    "at_exit": "atexit.register(save)",
}


@pytest.mark.system
def test_a_warm_function_ends_as_a_cold_one(
    agent: AgentProcess, ask: Prime, folder: Path, client: package.Client
) -> None:
    out = folder / "out.gz"
    code = "import atexit, gzip, multiprocessing, os, signal, sys, threading\nimport prime\n"
    code += "class Writer:\n    def __del__(self): save()\n"
    code += "def save(): os.write(os.open(OUT, os.O_WRONLY | os.O_CREAT), DATA)\n"
    code += f"OUT, DATA = '{out}', gzip.compress(b'whole')\n"
    code += "".join(f"@prime.job\ndef {name}(): {body}\n" for name, body in ENDS.items())
    apply(ask, folder, {"jobs/jobs.py": code})
    run(agent, client, "text")
    for name in ENDS:
        ends = {}
        for setting in ("false", ""):
            out.unlink()
            one = run(agent, client, name, **({"WARM_START": setting} if setting else {}))
            ends[one["start"]] = one["exit_code"], one["log"].splitlines()[-1:], gzip.decompress(out.read_bytes())
        assert (ends["warm"], ends["warm"][2]) == (ends[""], b"whole"), name


@pytest.mark.system
def test_in_doubt_a_function_starts_cold(agent: AgentProcess, ask: Prime, folder: Path, client: package.Client) -> None:
    code = "import prime, ctypes\n@prime.job\ndef hides(): return ctypes.OWN\n"
    apply(ask, folder, {"jobs/jobs.py": code, "ctypes.py": "OWN = 7"})
    one = [run(agent, client, "hides") for _ in range(2)][1]
    assert (client.value(one["id"]), one["start"], "ctypes" in one["why_cold"], one["log"]) == (7, "cold", True, "")

    code = "import prime, sys\n@prime.job(files=['vendor'])\ndef hides():\n    sys.path[:0] = ['vendor']\n"
    code += "    return __import__('ctypes').OWN\n"
    (folder / "ctypes.py").unlink()
    apply(ask, folder, {"jobs/jobs.py": code, "vendor/ctypes.py": "OWN = 8"})
    one = run(agent, client, "hides")
    assert (client.value(one["id"]), "jobs/jobs.py" in one["why_cold"]) == (8, True)


@pytest.mark.system
def test_a_changed_local_package_gets_a_new_server(
    agent: AgentProcess, ask: Prime, folder: Path, client: package.Client
) -> None:
    keys = f"files=['wheels'], task={{'config': {{'PACKAGES': './{next(iter(wheel()))}', 'UV_NO_CACHE': '1'}}}}"
    code = f"import prime\n@prime.job({keys})\ndef local():\n    import tiny\n    return tiny.N\n"
    for number, starts in ((1, ["cold", "warm"]), (2, ["cold", "cold", "warm"])):
        write(folder, {"jobs/jobs.py": code, **wheel(text=f"N = {number}")})
        ok(ask, "job", "apply")
        runs = [run(agent, client, "local") for _ in starts]
        assert [(one["start"], client.value(one["id"])) for one in runs] == [(start, number) for start in starts]


@pytest.mark.system
def test_queries_share_a_server(agent: AgentProcess, ask: Prime, folder: Path, client: package.Client) -> None:
    config = {"URL": f"sqlite:///{folder}/shop.db", "QUERY": "CREATE TABLE sold (n)"}
    apply(ask, folder, {"jobs/jobs.py": f"import prime\nprime.spec('load', task=dict(name='sql', config={config}))"})
    queries = (config["QUERY"], "INSERT INTO sold VALUES (1)", "INSERT INTO sold VALUES (2); SELECT missing")
    runs = [run(agent, client, "load", QUERY=query) for query in queries]
    assert [(one["start"], one["exit_code"]) for one in runs] == [("cold", 0), ("warm", 0), ("warm", 1)]
    with closing(sqlite3.connect(folder / "shop.db")) as database:
        assert database.execute("SELECT n FROM sold").fetchall() == [(1,)]


STAYS = """\
import os, time
import prime

@prime.job(retries=1, retry_delay=0)
def stays(file: str = ""):
    if file:
        with open(file, "a") as notes:
            print(os.getpid(), os.getppid(), file=notes)
        while not os.path.exists(file + ".go"):
            time.sleep(0.2)
"""


@pytest.mark.system
@pytest.mark.parametrize("victim", ["agent", "server", "supervisor"])
def test_p3_a_warm_function_runs_once_at_a_time_when_a_process_is_killed(
    agent: AgentProcess, ask: Prime, folder: Path, client: package.Client, victim: str
) -> None:
    apply(ask, folder, {"jobs/jobs.py": STAYS, "notes": ""})
    run(agent, client, "stays")
    run_id = client.run("stays", params={"file": str(notes := folder / "notes")})
    until(notes.read_text)
    (task, supervisor), (server,) = map(int, notes.read_text().split()), servers(agent)
    is_copy = procfs.read_file(task, "cmdline") == procfs.read_file(server, "cmdline")
    if victim == "agent":
        agent.kill()
        agent.start()
    else:
        kill(server if victim == "server" else supervisor)
    starts = 2 if victim == "supervisor" else 1
    until(lambda: len(notes.read_text().splitlines()) == starts)
    assert (procfs.start_ticks(task) is None) == (starts == 2)
    until(lambda: procfs.start_ticks(server) is None)
    notes.with_suffix(".go").touch()
    assert (agent.wait_final(run_id)["state"], len(notes.read_text().splitlines())) == ("success", starts)
    assert is_copy


EDITS_ITS_PROGRAMS = """\
import os, pathlib, prime

@prime.job
def edits():
    file = pathlib.Path(os.environ["JOB_DIR"], "in/.prime-plugin/lib/prime/_client.py")
    seen = [file.stat().st_mtime_ns, file.read_text()]
    if os.environ.get("EDIT"):
        file.write_text("edited")
    return seen
"""


def test_programs_are_reused_until_a_task_edits_them(agent, ask, folder, client):
    apply(ask, folder, {"jobs/jobs.py": EDITS_ITS_PROGRAMS})
    first, second, third = (client.result(run(agent, client, "edits", EDIT=edit)["id"]) for edit in ("", "1", ""))
    assert second == first
    assert third[0] != first[0]
    assert third[1] == first[1]

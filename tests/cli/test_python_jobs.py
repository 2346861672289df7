"""Functions as jobs, from a jobs file to the values that pass between their runs (docs/python.md)."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from datetime import date
from pathlib import Path

import pytest

import prime as package
from agent.project import jobs_files
from tests.cli.functions import client, folder, ok
from tests.cli.project import Prime
from tests.cli.server import drops, problem, says, serving
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.plugins.attempts import wheel, write

__all__ = ["client", "folder"]
pytestmark = [pytest.mark.system, pytest.mark.e2e]

SHOP = """\
# /// script
# dependencies = ["tiny"]
# [tool.uv]
# no-index = true
# find-links = ["@ROOT@/wheels"]
# ///
import prime
import tiny

DAYS = {"start": "2025-03-01", "schedule": {"end_date": "2025-03-04"}}


@prime.job(cron="0 2 * * *", window="1d", timezone="Europe/Berlin", for_each=["de", "fr"], **DAYS)
def orders(item, run, token: prime.Secret):
    from shop import fetch

    return fetch(item, run.day) + len(token)


@prime.job(after=orders)
def report(orders, run):
    open("@ROOT@/reports", "a").write(f"{run.start.isoformat()} {orders} {tiny.VERSION}\\n")
"""
TICKS = """\
import prime

DAYS = {"cron": "0 2 * * *", "start": "2025-03-01", "schedule": {"end_date": "2025-03-05"}}


@prime.job(window="1d", **DAYS)
def daily(run):
    if run.day.day == 2:
        raise prime.Skip
    if run.day.day == 4:
        raise prime.Fail("no data")
    return {"day": run.day.day}


@prime.job(needs=daily, window="3d")
def three(daily: prime.Ticks[dict]):
    return daily


prime.job(three, name="shifted", needs="daily", window="1d", task={"window": {"shift_by": "-2d"}})


@prime.job(needs={"value": daily}, window="3d")
def single(value):
    return value


@prime.job(needs=daily, window="1d")
def one(daily):
    return daily


TASK = {"name": "shell", "config": {"SCRIPT": "cat .inputs.json"}}
prime.spec("shell", needs=daily, inputs=[daily], window="1d", task=TASK)
"""
ENDINGS = """\
from __future__ import annotations
from datetime import date
from typing import TYPE_CHECKING, Literal
import prime

if TYPE_CHECKING:
    from nowhere import Unknown


@prime.job(args={"text": "{{ .other.X }} \\u2028\\U0001f600"})
async def typed(text, day: date, size: Literal["s", "m"] = "s", share: float = 1, on: bool = True, more: Unknown = 7):
    '''Returns {{ its }} arguments.'''
    return [text, day.weekday(), size, repr(share), on, more]


@prime.job
def ends(how: str):
    if how == "raise":
        raise KeyError("first") from None
    if how == "lines":
        raise ValueError("one\\ntwo")
    if how in ("Skip", "Fail"):
        raise getattr(prime, how)("on purpose")
    return {"lazy": map(print, "ab"), "empty": {}, "nested": {"return_value": 1}}[how]
"""
STEPS = """\
import prime

first = {"task": "shell", "config": {"SCRIPT": "true"}}
day = '''echo '{"day": "{{ .START_DATE }}"}' > $JOB_DIR/out/outputs.json'''
prime.spec("graph", window="1d", steps={"a": first, "b": {"task": "shell", "after": ["a"], "config": {"SCRIPT": day}}})
"""
LOOP = """\
import prime
from work import copy

for table in open("tables.txt").read().split():
    prime.job(copy, name=f"copy-{table}", args={"table": table})
"""


def failure(client: package.Client, agent: AgentProcess, run_id: str) -> tuple[int, str]:
    """Return the number of attempts of a failed run, and the message and output of the last one."""
    with pytest.raises(package.RunFailed) as failed:
        client.result(run_id)
    attempts = failed.value.run["instances"][0]["attempts"]
    return len(attempts), agent.output(run_id, "python").decode() if attempts[-1]["exit_code"] else str(attempts[-1])


def test_a_repair_passes_a_changed_value_on(ask: Prime, folder: Path) -> None:
    shop = f"def fetch(item, day):\n    return int(open('{folder}/amount').read()) + day.day\n"
    files = {"jobs/shop_jobs.py": SHOP.replace("@ROOT@", str(folder)), "shop.py": shop, "amount": "100"}
    write(folder, {**files, **wheel()})
    ok(ask, "job", "apply")
    ok(ask, "secret", "set", "TOKEN", stdin='a "quoted" key')
    ok(ask, "replay", "create", "orders", "2025-03-03", "--downstream", "--wait")
    write(folder, {"amount": "200"})
    ok(ask, "replay", "create", "orders", "2025-03-03", "--wait")
    ok(ask, "repair", "--stale", "--yes", "--wait")
    day = "2025-03-02T00:00:00+01:00"
    assert (folder / "reports").read_text() == f"{day} [116, 116] 1.0\n{day} [216, 216] 1.0\n"


def test_a_job_with_steps_has_the_value_of_its_last_step_and_commands_know_its_steps(
    ask: Prime, folder: Path, client: package.Client
) -> None:
    write(folder, {"jobs/jobs.py": STEPS})
    ok(ask, "job", "apply")
    assert client.result(run_id := client.run("graph", at="2025-03-04T02:00:00Z")) == {"day": "2025-03-03"}
    assert ask("run", "logs", run_id, "--attempt", "1").code == 2
    assert ask("job", "run", "graph", "--config", "UNKNOWN=1").code == 2  # no shell step reads it


def test_an_argument_gets_exactly_the_awaited_ticks(
    ask: Prime, folder: Path, client: package.Client, agent: AgentProcess
) -> None:
    write(folder, {"jobs/jobs.py": TICKS})
    ok(ask, "job", "apply")
    assert "2025-03-02T02" in failure(client, agent, client.run("one", at="2025-03-02T09:00:00Z"))[1]
    assert ask("replay", "create", "daily", "2025-03-02", "2025-03-05", "--wait").code == 1
    at, later = "2025-03-04T02:00:00Z", "2025-03-05T02:00:00Z"
    assert client.result(client.run("three", at=at)) == [{"day": 1}, None, {"day": 3}]
    assert client.result(client.run("shifted", at=at)) == [{"day": 1}], "only the tick of its window"
    assert "prime.Ticks" in failure(client, agent, client.run("single", at=at))[1]
    client.result(run_id := client.run("shell", at=at))
    ((tick,),) = json.loads(agent.output(run_id)).values()
    assert (tick["scheduled_at"][:19], tick["state"], tick["outputs"]) == (at[:19], "success", {"day": 3})
    assert "no tick" in failure(client, agent, client.run("one", at="2025-02-01T02:00:00Z"))[1]
    assert "is failed" in failure(client, agent, client.run("one", at=later))[1]
    (failed,) = client.request(f"runs?project={client.project}&job=daily&state=failed")["runs"]
    ok(ask, "run", "mark", failed["id"], "success", "--reason", "loaded by hand")
    assert "marked" in failure(client, agent, client.run("one", at=later))[1]


def test_each_ending_and_typed_params(ask: Prime, folder: Path, client: package.Client, agent: AgentProcess) -> None:
    write(folder, {"jobs/jobs.py": ENDINGS, "jobs/this.yaml": "behavior: {retry: {count: 1, delay: 0s}}"})
    ok(ask, "job", "apply")
    hows = ("raise", "lines", "Skip", "Fail", "lazy", "empty", "nested")
    runs = {how: client.run("ends", params={"how": how}) for how in hows}
    typed = client.run("typed", params={"day": date(2025, 3, 4), "size": "m"})
    assert client.result(typed) == ["{{ .other.X }} \u2028\U0001f600", 1, "m", "1.0", True, 7]
    assert [client.result(runs[how]) for how in ("Skip", "empty", "nested")] == [None, {}, {"return_value": 1}]
    failed = {how: failure(client, agent, runs[how]) for how in ("raise", "lines", "Fail", "lazy")}
    assert [attempts for attempts, _output in failed.values()] == [2, 2, 1, 1]
    lines = failed["raise"][1].splitlines()
    assert ("jobs/jobs.py" in lines[1], lines[-1]) == (True, "KeyError: 'first'")
    assert [failed[how][1].splitlines()[-1] for how in ("lines", "Fail")] == ["ValueError: one two", "on purpose"]
    with pytest.raises(package.RequestFailed) as refused:
        client.run("typed", params={"day": "2025-03-04", "size": "xl"})
    assert refused.value.status == 422


def test_jobs_from_a_list_stay_unchanged_and_a_broken_file_deletes_none(
    ask: Prime, folder: Path, client: package.Client
) -> None:
    tables = "\n".join(f"t{number}" for number in range(40))
    write(folder, {"jobs/jobs.py": LOOP, "work.py": "def copy(table):\n    return table\n", "tables.txt": tables})
    write(folder, {"jobs/last/job.yaml": "{version: 3, name: last, owner: me, dependencies: [{job: copy-*}]}"})
    write(folder, {"jobs/last/this.yaml": "task: {name: shell, config: {SCRIPT: 'true'}}"})
    ok(ask, "job", "apply")
    assert client.result(client.run("copy-t7")) == "t7"
    write(folder, {"jobs/jobs.py": "# moves every line\n" + LOOP})
    ok(ask, "job", "plan")
    write(folder, {"jobs/jobs.py": LOOP.replace("for table", "raise SystemExit\nfor table")})
    assert ask("job", "apply", "--prune", "--yes").code == 4
    assert ask("job", "apply", "jobs/last", "--prune", "--yes").code == 4
    assert len(ok(ask, "job", "list", "-o", "json").json()["jobs"]) == 41


@pytest.mark.parametrize(
    ("code", "line", "word"),
    [
        ("prime.job(lambda: 1, name='abc')", 2, "args"),
        ("for n in 'ab':\n  @prime.job(name='job' + n)\n  def load(): ...", 3, "args"),
        ("@prime.job\ndef load(what): ...", 2, "what"),
        ("@prime.job(crom='x')\ndef load(): ...", 2, "cron"),
        ("\n@prime.job(cron='x', start='2025-01-01')\ndef load(): ...", 3, "load"),
        ("@prime.job\ndef load(): ...\nprime.spec('load')", 4, "already used"),
        ("@prime.job(steps={})\ndef load(): ...", 2, "steps"),
        ("\n1 / 0", 3, "ZeroDivisionError"),
        ("def (", 2, "SyntaxError"),
        ("import os; os._exit(0)", 1, "exited with code 0"),
        ("import msgspec", 2, "msgspec"),
        ("open('optimus.yaml')\n@prime.job\ndef load(): ...", 3, "files"),
        ("# /// script\n# dependencies = ['Prime>=1']\n# ///", 1, "PyPI"),
        ("prime.spec('load', inputs=['other'], task={'name': 'shell', 'config': {'SCRIPT': ':'}})", 2, "upstream"),
    ],
)
def test_a_refusal_names_its_file_and_line(folder: Path, code: str, line: int, word: str) -> None:
    write(folder, {"jobs/a_jobs.py": f"import prime\n{code}\n"})
    done = prime("job", "validate", "-o", "json", folder=folder)
    error = done.json()["errors"][0]
    assert (done.code, error["file"], error["line"], word in error["message"]) == (1, "jobs/a_jobs.py", line, True)


def test_an_import_that_never_ends_is_refused(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs_files, "IMPORT_S", 0.1)
    write(folder, {"jobs/jobs.py": "import prime, signal\nsignal.pause()\n"})
    assert prime("job", "validate", "-o", "json", folder=folder).json()["errors"][0]["file"] == "jobs/jobs.py"


def test_only_jobs_files_run_and_they_get_no_token(folder: Path) -> None:
    marks = f"import os\nopen('{folder}/ran', 'a').write(__name__ + os.environ.get('PRIME_TOKEN', ''))\n"
    others = ("jobs/main.py", "jobs/myjobs.py", "jobs/a/assets/jobs.py", "jobs/.hidden/jobs.py", "top_jobs.py")
    write(folder, {**dict.fromkeys((*others, "jobs/b_jobs.py"), f"import prime\n{marks}"), "jobs/c_jobs.py": marks})
    completing = {"_PRIME_COMPLETE": "bash_complete", "COMP_WORDS": "prime job compile ", "COMP_CWORD": "3"}
    prime(folder=folder, env=completing)
    assert prime("job", "validate", folder=folder, env={"PRIME_TOKEN": "secret"}).code == 0
    assert (folder / "ran").read_text() == "jobs.b_jobs"


def test_the_packages_are_those_of_the_project_or_of_a_named_interpreter(folder: Path) -> None:
    project = "[project]\nname = 'p'\nversion = '1'\ndependencies = ['tiny']\n"
    project += f"[tool.uv]\nno-index = true\nfind-links = ['{folder}/wheels']\n"
    code = "import prime, tiny\nfrom etl import work\nprime.job(work.load, name='load')\n"
    work = {"src/etl/__init__.py": "", "src/etl/work.py": "import tiny\ndef load(): return tiny.VERSION\n"}
    write(folder, {"pyproject.toml": project, "jobs/jobs.py": code, **work, **wheel()})
    done = subprocess.run([*PROGRAM, "job", "exec", "load"], cwd=folder, capture_output=True, text=True, check=False)
    assert (done.returncode, '"1.0"' in done.stdout, (folder / "uv.lock").exists()) == (0, True, False), done
    write(folder, {"jobs/jobs.py": "import prime, msgspec\n"})
    codes = [prime("job", "validate", *more, folder=folder).code for more in (("--python", sys.executable), ())]
    assert codes == [0, 1]


def test_a_test_and_exec_give_the_inputs(folder: Path) -> None:
    test = """
version: 1
at: 2025-03-04T02:00:00Z
tests:
  - name: given ticks
    job: three
    given: {/python: real, "/input:daily": [{outputs: {day: 7}}, {outputs: {return_value: 8}}]}
    expect: {/python: {outputs: {return_value: [{day: 7}, 8]}}}
  - name: a real upstream
    job: one
    scope: upstream
    given: {all: real}
    expect: {/python: {outputs: {day: 3}}}
"""
    write(folder, {"jobs/jobs.py": TICKS, "jobs/a.test.yaml": test, "in.json": '{"daily": {"day": 41}}'})
    tested = prime("test", folder=folder)
    assert tested.code == 0, tested.out + tested.err
    command = [*PROGRAM, "job", "exec", "one", "--inputs", "in.json", "--debug"]
    done = subprocess.run(
        command, cwd=folder, input="p daily['day'] + 1\nc\n", capture_output=True, text=True, check=False
    )
    assert (done.returncode, "(Pdb) 42" in done.stdout, "41" in done.stdout.splitlines()[-1]) == (0, True, True), done
    done = subprocess.run(command, cwd=folder, input="q\n", capture_output=True, text=True, check=False)
    assert (done.returncode, "Traceback" in done.stderr) == (1, False), done
    assert prime("job", "exec", "one", folder=folder).code == 2


def test_a_decorated_function_is_called_as_it_is() -> None:
    def orders(run: package.Run) -> date:
        return run.day

    assert package.job(window="1d")(orders) is orders
    assert package.job(orders, name="other")(package.Run.of("2025-03-01")) == date(2025, 3, 1)


def test_the_package_loads_nothing_else_and_a_users_modules_stop_no_command(tmp_path: Path) -> None:
    write(tmp_path, dict.fromkeys(("agent.py", "executors.py"), "raise SystemExit(9)"))
    code = "import sys, prime; prime.Client; sys.exit(bool({'agent', 'msgspec', 'click'} & sys.modules.keys()))"
    for command in ([Path(sys.executable).with_name("prime"), "config", "--help"], [sys.executable, "-c", code]):
        subprocess.run(command, env={**os.environ, "PYTHONPATH": str(tmp_path)}, capture_output=True, check=True)


def test_the_client_waits_in_requests_that_a_balancer_with_a_limit_of_15_seconds_lets_through() -> None:
    running = says({"run": {"id": "r", "state": "running", "finished_at": None}, "notes": []})
    ended = says({"run": {"id": "r", "state": "skipped", "finished_at": "2026-03-01T00:00:00Z"}})
    with serving(running, ended) as server:
        assert package.Client("p", server.url).result("r") is None
        assert [float(request.path.partition("timeout=")[2]) for request in server.asked] == [0.5, 10]


def test_p2_the_client_repeats_a_request_with_its_key_at_the_next_agent() -> None:
    running = says({"run": {"id": "r", "state": "running", "finished_at": None}, "notes": []})
    ended = says({"run": {"id": "r", "state": "skipped", "finished_at": "2026-03-01T00:00:00Z"}})
    with serving(drops, ended, drops) as one, serving(running, running, problem(503, "no_leader")) as other:
        client = package.Client("p", [one.url, other.url])
        assert client.result(client.run("load")) is None
        with pytest.raises(package.RequestFailed):
            client.request("runs/r/cancel", {})
    assert one.asked[0].headers["Idempotency-Key"] == other.asked[0].headers["Idempotency-Key"]
    assert len(other.asked) == 3, "a change without a key is not sent again"


def test_validate_refuses_an_input_of_another_namespace(folder: Path) -> None:
    spaces = "[{name: sales, job: {path: jobs}}, {name: ads, job: {path: ads}}]"
    write(folder, {"optimus.yaml": f"project: {{name: p}}\nnamespaces: {spaces}\n"})
    write(folder, {"jobs/jobs.py": "import prime\n@prime.job\ndef load(): ...\n"})
    write(folder, {"ads/jobs.py": "import prime\n@prime.job(needs='load')\ndef bids(load): ...\n"})
    (error,) = prime("job", "validate", "-o", "json", folder=folder).json()["errors"]
    assert (error["file"], error["key"]) == ("ads/jobs.py", "inputs")


def test_an_argument_of_the_type_dict_takes_an_event(ask: Prime, folder: Path, client: package.Client) -> None:
    job = "@prime.job(trigger={'webhook': {'secret': 'HOOK'}})\ndef hooked(event: dict):\n    return event['ids']\n"
    write(folder, {"jobs/jobs.py": f"import prime\n{job}"})
    ok(ask, "job", "apply")
    assert client.result(client.run("hooked", params={"event": {"ids": [1, None]}})) == [1, None]

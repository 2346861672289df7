"""The same command lines give the same requests, exit codes and problem IDs as in the previous release."""

from __future__ import annotations

import shlex

import pytest

from tests.e2e.agents import AgentProcess
from tests.releases.commands import corpus
from tests.releases.commands.comparison import CRASHED, Result, breaks
from tests.releases.commands.recorder import Request, flattened, recording
from tests.releases.commands.shop import job, terminal, write_project
from tests.releases.installations import ROOT, Installation, unpack_earlier

ANNOUNCED: set[str] = set()  # command lines whose change is described in docs/upgrading.md
DAYS = "--from 2026-03-01 --to 2026-03-02 --yes --wait"
JOBS = {
    "load": job(writes=["orders"], params={"country": {"type": "string", "default": "de"}}),
    "report": job(dependencies=[{"job": "load"}]),
    "broken": job("echo 'error: no rows' >&2; exit 1"),
    "spare": job(),
    "cursor": job(state={"last": 1}, behavior={}),
    "approved": job(task={"name": "shell", "config": {"SCRIPT": "true"}, "approval": {"text": "Go?"}}),
}
TRACEBACK = 'Traceback (most recent call last):\n  File "load.py", line 3, in <module>\n    load()\n'
ERRORS = {
    "silent": "",
    "exception": f"{TRACEBACK}KeyError: 'price'",
    "cleanup": f"{TRACEBACK}ValueError: no header\nclosing the connection",
    "numbers": "2026-03-02T02:00:07Z error: request 7f3a9c1e55 for /data/17.csv failed with HTTP 503 after 12.5 s",
    "sql": 'ERROR:  relation "orders" does not exist\nLINE 1: SELECT * FROM orders',
}


@pytest.fixture(scope="module")
def earlier(tmp_path_factory):
    return Installation(unpack_earlier(tmp_path_factory.mktemp("earlier")))


@pytest.fixture
def agent(earlier, tmp_path):
    agent = AgentProcess(tmp_path / "data", "--executors", "process")
    agent.prefix = earlier.prefix()
    agent.start()
    yield agent
    agent.leave()


def make_history(cli, client):
    """Run the jobs, and return the IDs that the placeholders of the corpus stand for."""
    cli.expect(0, "job apply")
    cli.expect(1, f"backfill load report broken {DAYS}")
    cli.expect(1, "repair broken --yes --wait")
    cli.expect(0, "replay create spare 2026-03-03 --wait")
    for day in (2, 3):
        cli.expect(0, f"job run approved --at 2026-03-0{day}T02:00:00Z")
    first, second = client.get(["runs"], job="approved")["runs"]
    replay, repair, backfill = client.get(["replays"])["replays"]
    return {
        "GOOD": client.get(["runs"], job="load")["runs"][0]["id"],
        "BAD": client.get(["runs"], job="broken")["runs"][0]["id"],
        "FIRST_REQUEST": first["id"],
        "SECOND_REQUEST": second["id"],
        "REPLAY": replay["id"],
        "REPAIR": repair["id"],
        "BACKFILL": backfill["id"],
        "PROBLEM": client.get(["problems"], consistent=True)["problems"][0]["id"],
        "AGENT": client.get(["cluster"])["agents"][0]["id"],
    }


def result_of(cli, words, recorder, *, plays_back):
    recorder.begin(plays_back=plays_back)
    code, output = cli.run(*words)
    requests = [request for request, _response in recorder.exchanges]
    if "--wait" in words:  # how often it polls depends on timing
        requests = [request for request in requests if not request.is_read]
    return Result(code, requests, output)


@pytest.mark.system
@pytest.mark.e2e
def test_command_lines_keep_their_requests_and_exit_codes(earlier, agent, tmp_path):
    results = []
    with (
        recording(agent.url) as recorder,
        terminal(earlier, write_project(tmp_path / "old/shop", JOBS), recorder.url) as old,
        terminal(Installation(ROOT), write_project(tmp_path / "new/shop", JOBS), recorder.url) as new,
    ):
        ids = make_history(old, agent.client())
        for line in corpus.all_lines():
            words = [ids.get(word, word) for word in line]
            before = result_of(old, words, recorder, plays_back=False)
            after = result_of(new, words, recorder, plays_back=True)
            results.append((shlex.join(line), before, after))

    old_fields = {field for _line, before, _after in results for field in before.fields}
    found = {line: text for line, before, after in results for text in breaks(before, after, old_fields)}
    assert found.keys() == ANNOUNCED, "\n".join(f"prime {line}: {text}" for line, text in found.items())
    assert {line: after.output for line, _before, after in results if after.code is CRASHED} == {}
    codes = {line: after.code for line, _before, after in results}
    assert [codes[f"job {command} load --at ''"] for command in ("exec", "compile", "ticks", "run")] == [0, 0, 0, 2]
    online = {corpus.command_of(tuple(shlex.split(line))) for line, _before, after in results if after.requests}
    assert online_commands() - online == {("logout",)}  # it has no session to end


def online_commands():
    names = {name for name, command in corpus.commands().items() if any("--host" in one.opts for one in command.params)}
    return names - {("mcp",)}  # its requests come from its client, not from its command line


def test_every_command_that_talks_to_an_agent_is_in_the_corpus():
    missing = online_commands() - set(map(corpus.command_of, corpus.written_lines()))
    assert not missing, "add a line for each to tests/releases/commands/corpus.txt"


def problem_ids(agent):
    report = agent.client().get(["problems"], consistent=True)
    return {one["id"]: one["command"] for one in (*report["problems"], *report["stale"])}


@pytest.mark.system
@pytest.mark.e2e
def test_the_same_failures_keep_their_problem_ids_and_commands(earlier, agent, tmp_path):
    failing = {name: job(f"echo {shlex.quote(text)} >&2; exit 1") for name, text in ERRORS.items()}
    failing["killed"] = job("kill -9 $$")
    jobs = failing | {"marked": job(), "revised": job(), "imported": job()}
    folder = write_project(tmp_path / "shop", jobs | {"reader": job(dependencies=[{"job": "sql"}])})
    with terminal(earlier, folder, agent.url) as cli:
        cli.expect(0, "job apply")
        cli.expect(1, f"backfill {' '.join(jobs)} reader {DAYS}")
        cli.expect(0, "run mark marked failed --day 2026-03-02 --reason wrong")
        cli.expect(0, "run import imported --day 2026-03-03 --state failed")
        write_project(folder, {"revised": job(revision=2)})
        cli.expect(0, "job apply")
    before = problem_ids(agent)
    assert len(before) == len(jobs), before
    agent.stop()
    agent.prefix = []
    agent.start()
    assert problem_ids(agent) == before


def post(**body):
    return Request("POST /runs", flattened(body, "body"))


@pytest.mark.parametrize(
    ("before", "after", "is_break"),
    [
        (Result(0, [post(at="Z")]), Result(0, [post(at="Z", new=1)]), False),
        (Result(0, [post()]), Result(0, [Request("GET /jobs", {}), post()]), False),
        (Result(4, [post(at="")]), Result(4, []), False),
        (Result(2, []), Result(0, [post()]), False),
        (Result(4, [post(at="")]), Result(0, [post()]), False),
        (Result(0, [post(at="Z")]), Result(0, [post(at="+00:00")]), True),
        (Result(0, [post(at="Z")]), Result(0, [post()]), True),
        (Result(0, [post()]), Result(0, [post(at="Z")]), True),
        (Result(0, [post(jobs=["a"])]), Result(0, [post(jobs=["a", "b"])]), True),
        (Result(0, [post()]), Result(0, [post(), post()]), True),
        (Result(0, [post()]), Result(0, []), True),
        (Result(0, []), Result(2, []), True),
        (Result(1, []), Result(0, []), True),
        (Result(4, []), Result(2, []), True),
    ],
)
def test_only_new_fields_new_reads_and_newly_accepted_lines_are_allowed(before, after, is_break):
    assert any(breaks(before, after, {("POST /runs", "body.at")})) == is_break

"""Commands take the name of a job for its latest run, and words of other tools."""

from __future__ import annotations

import click
import pytest

from agent.cli.main import cli
from agent.cli.other_tools import SAME
from tests.cli.project import Prime
from tests.cli.server import problem, says, serving
from tests.cli.terminal import prime

NO_RUNS = {"runs": [], "notes": []}


@pytest.mark.slow
def test_the_name_of_a_job_stands_for_its_latest_run(applied: Prime) -> None:
    first, last = (applied("job", "run", "greet", "--wait", "-o", "json").json()["run"] for _ in range(2))
    for words in (["run", "show", "greet"], ["run", "show", f"{last['project']}/greet"], ["run", "view", "greet"]):
        assert applied(*words, "-o", "json").json()["run"]["id"] == last["id"]
    assert "hello on" in applied("logs", "greet", "--instance", "say").out
    assert applied("run", "cancel", "greet", "-o", "json").code == 4  # it has ended
    listed = applied("run", "list", "greet", "-o", "json").json()["runs"]
    assert [run["id"] for run in listed] == [last["id"], first["id"]]
    missing = applied("run", "logs", "greeti")
    assert (missing.code, "did you mean 'greet'" in missing.err) == (4, True)


def test_a_job_whose_name_also_begins_an_id_is_refused() -> None:
    found = {"runs": [{"id": "1111222233334444", "project": "shop", "job": "data", "partition": None}]}
    with serving(says(found), says({"run": {"id": "data222233334444"}})) as server:
        done = prime("--host", server.url, "run", "cancel", "data")
    assert (done.code, "data222233334444" in done.err, "shop/data" in done.err) == (4, True, True)
    assert [asked.command for asked in server.asked] == ["GET", "GET"]


def test_a_job_of_several_projects_needs_its_project() -> None:
    run = {"id": "1" * 16, "job": "load", "partition": None}
    found = {"runs": [run | {"project": project} for project in ("shop", "bank")]}
    with serving(says(found)) as server:
        done = prime("--host", server.url, "run", "cancel", "load")
    assert (done.code, "bank/load or shop/load" in done.err) == (4, True)


def test_the_beginning_of_an_id_is_left_to_the_agent() -> None:
    with serving(says(NO_RUNS), problem(404, "unknown_run")) as server:
        assert prime("--host", server.url, "run", "show", "9A1F").code == 4
    assert server.asked[1].path.endswith("/runs/9a1f")


@pytest.mark.parametrize(("words", "same"), SAME.items())
def test_words_of_other_tools_stand_for_a_command(words: str, same: str) -> None:
    def knows(path: str) -> bool:
        command: click.Command | None = cli
        for word in path.split():
            if isinstance(command, click.Group):
                command = command.get_command(click.Context(cli), word)
        return command is not None

    assert (knows(same), knows(words)) == (True, False)


@pytest.mark.parametrize("words", ["auth", "job stop daily", "get pods"])
def test_similar_words_name_commands_that_exist(words: str) -> None:
    done = prime(*words.split())
    assert (done.code, "did you mean `prime " in done.err) == (2, True)


def test_a_job_in_place_of_a_command_is_a_mistake_with_the_right_command() -> None:
    done = prime("run", "sales.daily")
    assert (done.code, "`prime job run sales.daily`" in done.err) == (2, True)


@pytest.mark.slow
def test_a_file_is_applied_and_run_as_kubectl_and_nomad_do(applied: Prime) -> None:
    assert applied("apply", "-f", "jobs/greet/job.yaml").out.endswith(": greet\n")
    assert applied("apply", "-f", "jobs/greet", "jobs").code == 2
    assert applied("job", "run", "jobs/greet/job.yaml", "--wait", "-o", "json").json()["run"]["job"] == "greet"

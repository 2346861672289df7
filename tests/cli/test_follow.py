"""What is shown of a run while it goes, of the streams that are hard to make with a real agent: gaps, endless lines."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import pytest

from agent.api.schemas.replay_schema import ReplayView
from agent.api.schemas.run_schema import RunView
from agent.cli.commands.follow import follow_instance, follow_logs, follow_run, wait_for_run
from agent.cli.commands.log_events import LINE_MAX
from agent.cli.commands.replay import until_ended
from agent.client.client import Client, Refused
from tests.cli.server import Request, problem, says, serving, stream
from tests.cli.views import view

TIME = "2026-03-08T07:30:00Z"


def a_run(state: str, *, finished: bool = False) -> str:
    attempts = [{"number": 1, "started_at": TIME}]
    instance = {"name": "sql", "state": state, "reason": None, "attempts": attempts}
    run = view(RunView, {"id": "r", "state": state, "reason": None, "instances": [instance]})
    return f"event: run\ndata: {json.dumps({**run, 'finished_at': TIME if finished else None})}"


def a_line(text: str, **more: Any) -> str:
    return (
        f"event: line\ndata: {json.dumps({'time': TIME, 'stream': 'stdout', 'partial': False, 'text': text, **more})}"
    )


GAP = "event: gap\ndata: {}"
END = 'event: end\ndata: {"attempt": 1}'
END_OF_ALL = 'event: end\ndata: {"attempt": null}'
RUN = stream(a_run("running"), a_run("success", finished=True), END)


def followed(capsys: pytest.CaptureFixture[str], *log: str, times: bool = False) -> list[str]:
    """The lines that are shown of a run whose one instance has this log."""
    with serving(RUN, stream(*log, END)) as server:
        follow_logs(Client([server.url]), "r", {}, times=times)
    return capsys.readouterr().out.splitlines()


def test_lines_are_shown_whole_and_before_the_state_they_led_to(capsys: pytest.CaptureFixture[str]) -> None:
    log = [a_line("be", partial=True), a_line("no", stream="stderr"), a_line("gun"), a_line("rest", partial=True)]
    assert followed(capsys, *log) == [
        "sql = running", "sql ! no", "sql | begun", "sql | rest", "sql = success", "run = success",
    ]  # fmt: skip


def test_a_line_without_an_end_is_shown_in_pieces(capsys: pytest.CaptureFixture[str]) -> None:
    text = "x" * (LINE_MAX - 1)
    log = [a_line(text, partial=True), a_line("xyz", partial=True), a_line("end")]
    assert followed(capsys, *log)[1:3] == [f"sql | {text}xyz", "sql | end"]


def test_a_line_that_waits_for_its_end_is_shown(capsys: pytest.CaptureFixture[str]) -> None:
    """It may say where a task hangs."""
    shown: list[str] = []

    def pauses(request: Request) -> None:
        def pieces() -> Iterator[bytes]:
            yield f"{a_line('copying ... ', partial=True)}\n\n".encode()
            until_s = time.monotonic() + 30
            while "copying" not in "".join(shown) and time.monotonic() < until_s:
                time.sleep(0.05)
                shown.append(capsys.readouterr().out)
            yield f"{a_line('done')}\n\n{END}\n\n".encode()

        request.send_chunks(pieces(), whole=True)

    with serving(RUN, pauses) as server:
        follow_logs(Client([server.url]), "r", {}, times=False)
    assert [*"".join(shown).splitlines(), *capsys.readouterr().out.splitlines()][1:3] == [
        "sql | copying ... ",
        "sql | done",
    ]


def test_missing_output_is_shown_as_a_gap(capsys: pytest.CaptureFixture[str]) -> None:
    shown = followed(capsys, a_line("a"), GAP, a_line("b"), times=True)
    assert shown[1:4] == [f"sql | {TIME} a", "sql = --- output is missing here ---", f"sql | {TIME} b"]


def test_output_that_cannot_be_had_does_not_end_the_watch(capsys: pytest.CaptureFixture[str]) -> None:
    with serving(RUN, problem(404, "no_logs")) as server:
        assert follow_run(Client([server.url]), "r", err=True)["state"] == "success"
    captured = capsys.readouterr()
    assert captured.out == ""
    assert "sql = --- cannot show the remaining output: because of no_logs ---" in captured.err.splitlines()


@pytest.mark.parametrize(("code", "told"), [("output_away", True), ("never_captured", False)])
def test_who_asks_for_output_that_is_not_there_is_refused_once_the_run_has_ended(
    capsys: pytest.CaptureFixture[str], code: str, told: bool
) -> None:
    with serving(RUN, problem(409, code)) as server, pytest.raises(Refused) if told else nullcontext():
        follow_logs(Client([server.url]), "r", {}, times=False)
    assert capsys.readouterr().out.splitlines()[-1] == "run = success"


def test_the_output_of_one_instance_is_shown_byte_for_byte(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    log = [a_line("�", base64="/w=="), GAP, a_line("no e", partial=True), a_line("nd", partial=True)]
    with serving(stream(*log, END), stream(END_OF_ALL)) as server:
        follow_instance(Client([server.url]), "r", "sql", {}, times=False)
    captured = capfdbinary.readouterr()
    assert captured.out == b"\xff\nno end"
    assert captured.err == b"--- output is missing here ---\n"


def test_an_attempt_whose_output_is_gone_is_followed_by_the_next(capfd: pytest.CaptureFixture[str]) -> None:
    answers = (problem(409, "output_away"), stream(a_line("again"), END), problem(404, "unknown_attempt"))
    with serving(*answers) as server:
        follow_instance(Client([server.url]), "r", "sql", {}, times=False)
    assert capfd.readouterr() == ("again\n", "sql, attempt 1: because of output_away (output_away)\n")
    with serving(problem(409, "output_away"), stream(END_OF_ALL)) as server, pytest.raises(Refused):
        follow_instance(Client([server.url]), "r", "sql", {}, times=False)


@pytest.mark.parametrize("ended", [True, False])
def test_who_reads_no_further_hears_that_the_run_goes_on_only_if_it_does(ended: bool) -> None:
    state = a_run("success", finished=True) if ended else a_run("running")
    lines = [a_line("x" * 1000)] * 200  # more than a pipe holds of what nobody reads
    log = stream(*lines, END)
    program = (
        "import sys; from agent.cli.commands.follow import follow_{0} as f; "
        "from agent.client.client import Client; f({1})"
    )
    run = 'Client([sys.argv[1]]), "r"'
    instance = f'{run}, "sql", {{}}, times=False, ended={ended}'
    for how, words, answers in (("run", run, [stream(state, END), log]), ("instance", instance, [log])):
        with serving(*answers) as server:
            command = [sys.executable, "-c", program.format(how, words), server.url]
            reader = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            assert reader.stdout is not None
            reader.stdout.readline()
            reader.stdout.close()
            assert reader.stderr is not None
            err = reader.stderr.read()
            reader.stderr.close()
            assert reader.wait(30) == 141, err
        assert ("prime run cancel r" in err) is not ended, how


def test_one_attempt_is_followed_no_further(capfd: pytest.CaptureFixture[str]) -> None:
    with serving(stream(a_line("one"), END)) as server:
        follow_instance(Client([server.url]), "r", "sql", {"attempt": 1}, times=False)
    assert capfd.readouterr().out == "one\n"


def test_who_waits_for_a_run_that_does_not_begin_is_told_once_where_to_ask(capsys: pytest.CaptureFixture[str]) -> None:
    queued: dict[str, Any] = {"id": "r", "state": "queued", "instances": [], "finished_at": None}
    ended = {**queued, "state": "success", "finished_at": TIME}
    with serving(*(says({"run": one}) for one in (queued, queued, queued, ended))) as server:
        assert wait_for_run(Client([server.url]), "r") == ended
    (note,) = capsys.readouterr().err.splitlines()
    assert "`prime run explain r`" in note


def test_who_waits_for_a_replay_is_told_how_far_it_is_whenever_that_changes(capsys: pytest.CaptureFixture[str]) -> None:
    replay = {
        "id": "r-1",
        "ticks": 3,
        "made": 3,
        "counts": {},
        "passed": 0,
        "finished_at": None,
        "why": "waits for run a to end",
    }
    replay = view(ReplayView, replay)
    further = {**replay, "counts": {"success": 1}, "why": "waits for run b to end"}
    ended = {**further, "finished_at": TIME}
    answers = [says({"replay": one}) for one in (replay, replay, further, ended)]
    with serving(*answers, says({"runs": [], "next_cursor": None})) as server:
        assert until_ended(Client([server.url]), replay) == ended
    assert capsys.readouterr().err.splitlines() == [
        "0 of 3 runs have finished; waits for run a to end",
        "1 of 3 runs have finished; waits for run b to end",
    ]

"""How `job run --start-at` reads a time."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import click
import pytest

from agent.cli.commands.start_times import START, start_of
from agent.cli.option_types import NOW
from tests.cli.project import Prime, shell_job

NOON = datetime(2026, 3, 27, 12, 0, 20, tzinfo=UTC)  # two days before Berlin's clocks change
BERLIN = "Europe/Berlin"


@pytest.fixture
def host_zone(monkeypatch: pytest.MonkeyPatch) -> Iterator:
    def move(zone: str) -> None:
        monkeypatch.setenv("TZ", zone)
        time.tzset()

    yield move
    monkeypatch.undo()
    time.tzset()


def start(text: str, job_zone: str) -> str:
    with click.Context(click.Command("run")) as context:
        context.meta[NOW] = NOON
        return start_of(None, START.read(text, "--start-at"), {}, lambda: [job_zone])["start_at"]


@pytest.mark.parametrize(
    ("text", "job_zone", "own_zone", "expected"),
    [
        ("+90m", BERLIN, "UTC", "+1h30m"),
        ("2026-03-28T23:00:00+09:00", BERLIN, "UTC", "2026-03-28T14:00:00Z"),
        ("2026-03-28 23:00", BERLIN, BERLIN, "2026-03-28T22:00:00Z"),
        ("2026-03-29 23:00", BERLIN, "Europe/Paris", "2026-03-29T21:00:00Z"),
        ("23:00", BERLIN, BERLIN, "2026-03-27T22:00:00Z"),
        ("11pm", "UTC", "Europe/London", "2026-03-27T23:00:00Z"),
        ("12:00", "UTC", "UTC", "2026-03-27T12:00:00Z"),
        ("11:59", "UTC", "UTC", "2026-03-28T11:59:00Z"),
        ("06:00 UTC", BERLIN, "Asia/Tokyo", "2026-03-28T06:00:00Z"),
    ],
)
def test_a_clear_time_is_sent_in_utc_and_a_delay_as_it_is(
    host_zone, text: str, job_zone: str, own_zone: str, expected: str
) -> None:
    host_zone(own_zone)
    assert start(text, job_zone) == expected


@pytest.mark.parametrize(
    ("text", "own_zone", "advice"),
    [
        ("23:00", "UTC", "2026-03-27T23:00:00+01:00"),
        ("2026-03-28 23:00", "Asia/Tokyo", "2026-03-28T23:00:00+09:00"),
        ("2026-03-29 02:30", BERLIN, "offset"),
        ("2026-10-25 02:30", BERLIN, "offset"),
        ("2026-03-28", BERLIN, "2026-03-28 23:00"),
        ("2h", BERLIN, "+90m"),
        ("25:00", BERLIN, "no such time"),
        ("", BERLIN, "+90m"),
    ],
)
def test_an_unclear_time_is_rejected(host_zone, capsys, text: str, own_zone: str, advice: str) -> None:
    host_zone(own_zone)
    with pytest.raises(SystemExit, match="2"):
        start(text, BERLIN)
    assert advice in capsys.readouterr().err


@pytest.mark.slow
def test_a_future_at_alone_is_rejected_and_a_later_start_waits(ask: Prime, applied: Prime, folder) -> None:
    shell_job(folder, "reload", "true")
    assert ask("job", "apply").code == 0
    future = ("job", "run", "reload", "--at", "2999-01-01T00:00:00Z")
    refused = ask(*future)
    assert (refused.code, "--start-at" in refused.err) == (4, True)
    assert ask(*future, "--start-at", "now", "--wait").code == 0
    assert ask("job", "run", "greet", "--day", "today", "--wait").code == 0

    later = ask("job", "run", "reload", "--start-at", "+2h", "--request-id", "tonight")
    assert ask("job", "run", "reload", "--start-at", "+120m", "--request-id", "tonight").out == later.out
    assert "in 2h, with the code that is applied now" in later.err
    assert "waits for its start time" in ask("run", "show", later.out.strip()).out
    assert ask("run", "cancel", "reload").code == 0
    for other in (["reload", "--local"], ["-f", "jobs/reload/job.yaml"]):
        assert ask("job", "run", *other, "--start-at", "+2h").code == 2


@pytest.mark.parametrize(("at", "school"), [("12:00", "north"), ("12:01", "all")])
def test_compiling_for_an_entrys_time_uses_its_params(ask: Prime, folder, at: str, school: str) -> None:
    keys = "params: {school: {default: all}}\ncron: [{cron: 0 12 * * *, params: {school: north}}]\n"
    shell_job(folder, "grades", "echo loading {{ .params.school }}", keys)
    assert f"loading {school}" in ask("job", "compile", "grades", "--at", f"2026-03-01T{at}:00Z").out

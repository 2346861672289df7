"""`prime days`: its layout, and the command against an agent."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date, timedelta

import pytest

from agent.cli.terminal.day_grid import SYMBOLS, grid_lines
from tests.api.blocked_shop import blocked_shop
from tests.cli.terminal import UNUSED_URL, on_terminal, prime
from tests.e2e.console.threaded import in_thread

PERIOD = ("--from", "2023-12-31", "--to", "2024-01-03")


def days_from(first: str, count: int) -> list[date]:
    return [date.fromisoformat(first) + timedelta(days=number) for number in range(count)]


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with in_thread(blocked_shop(tmp_path_factory.mktemp("grid"))) as dbt:
        yield str(dbt.house.agent.client.make_url("")).rstrip("/")


def test_the_grid_has_a_row_for_each_job_and_a_legend_of_the_symbols_in_use(host: str) -> None:
    assert prime("days", "--host", host, *PERIOD).out.splitlines() == [
        "             Dec Jan",
        "JOB            31  1  2  3",
        "load_customers  .  +  +  .",
        "load_orders     .  +  X  .",
        "models          .  ^  ^  .",
        "report          .  ^  ^  .",
        "mail            .  ^  ^  .",
        "",
        "+ complete   X missing   ^ blocked by upstream   . no run due",
    ]


def test_colour_adds_nothing_but_colour(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("COLUMNS", "80")
    shown = on_terminal("days", "--host", host, *PERIOD)
    assert "\x1b[31m  X" in shown
    assert re.sub(r"\x1b\[\d+m", "", shown) == prime("days", "--host", host, *PERIOD).out


def test_json_is_the_answer_of_the_api_for_the_selected_jobs(host: str) -> None:
    grid = prime("days", "load", "--problems", "--host", host, "--to", "2024-01-02", "-o", "json").json()
    assert [len(grid["days"]), grid["days"][-1]["day"]] == [14, "2024-01-02"]
    assert [(row["job"], row["cells"][-1]["shown_as"]) for row in grid["jobs"]] == [("load_orders", "missing")]


def test_all_pages_are_read_up_to_the_limit(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agent.cli.commands.day_grid.PAGE", 2)
    whole, cut = (prime("days", "--host", host, "-o", "json", "-L", limit) for limit in ("9", "3"))
    assert (len(whole.json()["jobs"]), whole.err) == (5, "")
    assert (len(cut.json()["jobs"]), "--limit" in cut.err) == (3, True)


def test_yesterday_is_a_day(host: str) -> None:
    answer = prime("days", "load", "--host", host, "--from", "yesterday", "--to", "yesterday", "-o", "json")
    (column,) = answer.json()["days"]
    assert column["day"] in answer.err


def test_no_jobs_is_one_line_or_an_empty_list(host: str) -> None:
    text = prime("days", "nothing", "--host", host)
    assert (text.code, len(text.out.splitlines())) == (0, 1)
    assert prime("days", "nothing", "--host", host, "-o", "json").json()["jobs"] == []


@pytest.mark.parametrize(
    ("first", "last"), [("2024-01-02", "2024-01-01"), ("2024-01-01", "2024-04-10"), ("9999-12-30", "9999-12-31")]
)
def test_a_period_that_cannot_be_shown_is_a_usage_error(first: str, last: str) -> None:
    assert prime("days", "--host", UNUSED_URL, "--from", first, "--to", last).code == 2


@pytest.mark.parametrize("width", [40, 80, 200])
@pytest.mark.parametrize("count", [1, 14, 100])
def test_hundreds_of_long_names_fit_the_width_in_ascii_and_lose_no_cell(width: int, count: int) -> None:
    names = [f"{'warehouse.' * (number % 12)}job{number}" for number in range(300)]
    rows = dict.fromkeys(names, ["missing"] * count) | {"each": ([*SYMBOLS] * 10)[:count]}
    lines = list(grid_lines(days_from("2024-01-31", count), rows, width))
    assert max(map(len, lines)) <= width
    text = "".join(lines)
    assert text.isascii()
    assert all(name in text for name in names)
    assert sum(line.count("  X") for line in lines if "each" not in line and "missing" not in line) == 300 * count

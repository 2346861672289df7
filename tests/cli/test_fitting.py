"""Tables fit a terminal, and a pipe gets everything."""

from __future__ import annotations

import os
import subprocess
import sys
from datetime import UTC, datetime

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from agent.api.schemas.run_schema import RunsAnswer
from agent.cli.terminal import fitting
from tests.cli.server import says, serving
from tests.cli.terminal import prime
from tests.cli.views import view

NOW = datetime(2026, 3, 8, 7, 30, tzinfo=UTC)
RUN = {
    "id": "9a1fqkqg28xmafmt", "project": "shop", "job": "a-job-with-quite-a-long-name", "state": "upstream_failed",
    "reason": None, "origin": "schedule", "scheduled_at": "2026-03-08T02:00:00Z", "requested_by": "somebody",
    "created_at": "2026-03-08T02:00:01.5Z", "started_at": None, "finished_at": None, "instances": [],
}  # fmt: skip
RUNS = view(RunsAnswer, {"runs": [RUN]})


@pytest.mark.parametrize(
    ("moment", "shown"),
    [
        ("2026-03-08T07:29:59Z", "1s ago"),
        ("2026-03-08T07:28:01Z", "119s ago"),
        ("2026-03-08T07:00:00Z", "30m ago"),
        ("2026-03-07T07:30:00Z", "24h ago"),
        ("2026-03-01T07:30:00Z", "7d ago"),
        ("2026-03-08T09:30:00Z", "in 2h"),
    ],
)
def test_ages_are_short(moment: str, shown: str) -> None:
    assert fitting.age(moment, NOW) == shown


def test_columns_without_values_go_first_and_then_the_least_important_ones() -> None:
    head, row = ["RUN", "REASON", "STATE", "BY"], ["1234", "-", "success", "somebody"]
    assert fitting.fit(head, [row], 80) == [head, row]
    assert fitting.fit(head, [row], 24)[0] == ["RUN", "STATE", "BY"]
    assert fitting.fit(head, [row], 15)[0] == ["RUN", "STATE"]


NAMES = st.from_regex(r"[a-z]{1,9}([/_.][a-z]{1,9}){0,5}", fullmatch=True)
TEXTS = st.lists(st.from_regex(r"[a-z]{1,9}", fullmatch=True), min_size=1, max_size=20).map(" ".join)


@given(st.lists(st.tuples(NAMES, TEXTS, TEXTS), min_size=1, max_size=4), st.integers(82, 200))
def test_a_table_fits_without_cutting_anything(cells: list[tuple[str, ...]], width: int) -> None:
    rows = [(RUN["id"], name, "2026-03-08T02:00:00Z", what, why) for name, what, why in cells]
    shown = fitting.fit(["RUN", "JOB", "TICK", "WHAT", "WHY"], rows, width)[1:]
    widths = [max(map(len, column)) for column in zip(*shown, strict=True)]
    assert sum(widths) + 2 * (len(widths) - 1) <= width
    assert [(row[0], row[2]) for row in shown if row[0]] == [(row[0], row[2]) for row in rows]
    for column, original in zip(zip(*shown, strict=True), zip(*rows, strict=True), strict=True):
        assert "".join(column).replace(" ", "") == "".join(original).replace(" ", "")


def test_names_are_wrapped_only_after_texts() -> None:
    head, row = ["RUN", "JOB", "WHY"], ["1234", "saas/birch_orders.load", "waiting for the upstream job"]
    assert fitting.fit(head, [row], 45)[1:] == [["1234", row[1], "waiting for the"], ["", "", "upstream job"]]
    assert [line[1] for line in fitting.fit(head, [row], 38)[1:]] == ["saas/birch_orders.", "load", ""]


def test_lines_end_between_words() -> None:
    assert fitting.lines("it waits for a-very-long-name", 10) == ["it waits", "for", "a-very-long-name"]


@pytest.mark.slow
def test_a_terminal_gets_a_table_of_its_width_unless_it_is_to_be_wide() -> None:
    """`script` gives the program a terminal."""
    with serving(says(RUNS), says(RUNS)) as server:
        program = f"{sys.executable} -P -m agent.cli.main --host {server.url} run list"
        narrow, wide = (
            subprocess.run(
                ["script", "-qec", f"{program} {option}", "/dev/null"],
                capture_output=True, text=True, check=True, env={**os.environ, "COLUMNS": "80", "NO_COLOR": "1"},
            ).stdout.splitlines()
            for option in ("", "-o wide")
        )  # fmt: skip
    assert max(map(len, narrow)) <= 80
    assert wide[0].split() == ["RUN", "JOB", "STATE", "REASON", "ORIGIN", "SCHEDULED", "CREATED", "TOOK", "BY"]
    assert "2026-03-08T02:00:01Z" in wide[1]


def test_a_pipe_names_a_backfill_as_the_origin_of_its_runs() -> None:
    runs = view(RunsAnswer, {"runs": [RUN | {"origin": "replay", "replay_kind": "backfill"}]})
    with serving(says(runs)) as server:
        assert "backfill" in prime("--host", server.url, "run", "list").out.split()


def test_a_list_is_shown_as_yaml_and_as_names() -> None:
    with serving(says(RUNS), says(RUNS)) as server:
        assert yaml.safe_load(prime("--host", server.url, "run", "list", "-o", "yaml").out) == RUNS
        assert prime("--host", server.url, "run", "list", "-o", "name").out == f"{RUN['id']}\n"

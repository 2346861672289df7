"""`prime run show` and `prime run outputs` describe the values of functions."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.cli.terminal.values import VALUES_MAX, described, show_values
from tests.cli.project import Prime

FRAME = {
    "type": "pandas.DataFrame",
    "size": 21 * 2**20,
    "length": None,
    "shape": [1000, 2],
    "columns": [{"name": "id", "type": "int64"}, {"name": "a\nb", "type": "object"}],
    "place": "agents",
    "url": "",
    "gone": "",
}


def test_a_frame_has_its_shape_size_and_columns() -> None:
    assert described(FRAME).startswith("pandas.DataFrame, 1,000 x 2, 21.0 MiB; columns id (int64), ")


def test_each_value_has_one_line_and_one_that_is_gone_is_never_left_out(capsys: pytest.CaptureFixture[str]) -> None:
    outputs = [{"instance": f"load.{number}", "value": FRAME} for number in range(100)]
    show_values([*outputs, {"instance": "sums", "value": FRAME | {"gone": "it has expired"}}, {"instance": "shell"}])
    lines = capsys.readouterr().out.splitlines()
    assert (len(lines), lines[0].startswith("sums "), lines[0].endswith("expired")) == (VALUES_MAX + 1, True, True)


@pytest.mark.e2e
def test_a_run_shows_what_its_function_has_returned(applied: Prime, folder: Path) -> None:
    (folder / "jobs/jobs.py").write_text("import prime\n@prime.job\ndef ids(): return [1, 2, 3]\n")
    assert applied("job", "apply").code == applied("job", "run", "ids", "--wait").code == 0
    for command in ("show", "outputs"):
        assert ", length 3, " in applied("run", command, "ids").out

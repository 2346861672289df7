"""Times as users type them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import click
import pytest

from agent.cli.common import USAGE
from agent.cli.option_types import TIME


def read(text: str) -> datetime:
    with click.Context(click.Command("prime")):
        at: datetime = TIME.read(text, "--since")
        return at


@pytest.mark.parametrize(
    ("text", "hours"), [("90m", 1.5), ("1h30m", 1.5), ("2d", 48), ("1d12h", 36), ("1 week ago", 168), ("now", 0)]
)
def test_an_age_counts_back_from_now(text: str, hours: float) -> None:
    before = datetime.now(UTC)
    assert before <= read(text) + timedelta(hours=hours) <= datetime.now(UTC)


@pytest.mark.parametrize(
    "text", ["", "d", "2", "0", "-2d", "+2h", "9999999d", "9" * 5000 + "d"], ids=lambda text: text[:9]
)
def test_another_text_is_refused_with_examples(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        read(text)
    assert ended.value.code == USAGE
    assert "90m or 2d" in capsys.readouterr().err

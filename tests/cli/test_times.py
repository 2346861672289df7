"""Times as users type them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from agent.cli.common import USAGE, read_moment


@pytest.mark.parametrize(("text", "hours"), [("90m", 1.5), ("1h30m", 1.5), ("2d", 48), ("1d12h", 36)])
def test_an_age_counts_back_from_now(text: str, hours: float) -> None:
    before = datetime.now(UTC)
    assert before <= read_moment(text, "--since") + timedelta(hours=hours) <= datetime.now(UTC)


@pytest.mark.parametrize(
    "text", ["", "d", "2", "1.5d", "3h2d", "9999999d", "9" * 5000 + "d"], ids=lambda text: text[:9]
)
def test_another_text_is_refused_with_examples(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        read_moment(text, "--since")
    assert ended.value.code == USAGE
    assert "90m or 2d" in capsys.readouterr().err

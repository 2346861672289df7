"""Sends `%%` verbatim through the drivers of BigQuery and ClickHouse, which turn it into `%`.

Only a stored job can have `KEEP_PERCENT: "false"`. Its `%%` may stand for `%`, so it fails instead of changing.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from prime._contract import WRONG_CONFIG

from .. import environment
from ..reporting import Failure
from .alchemy import Other
from .script import Statement

KEY: Final = "KEEP_PERCENT"


class DoubledPercent(Other):
    """A database with such a driver."""

    def check_statements(self, statements: Iterable[Statement]) -> None:
        if environment.flag(KEY, default=True):
            return
        ambiguous = next((statement for statement in statements if "%%" in statement.text), None)
        if ambiguous is not None and self._converts_percent():
            place = ambiguous.place(ambiguous.text.index("%%"))
            cause = "%% is sent verbatim, but this job may rely on it becoming %, so no statement was run"
            cure = f'write % where you mean it, set {KEY}: "true" in the task\'s config, and apply the job'
            raise Failure(f"{place}: {cause}; {cure}", WRONG_CONFIG)

    def _converts_percent(self) -> bool:
        """Return whether the installed version of the driver turns `%%` into `%`."""
        return True

    def _for_driver(self, statement: Statement) -> Statement:
        """Return a statement as the driver must get it."""
        if "%%" in statement.text and self._converts_percent():
            return statement._replace(text=statement.text.replace("%%", "%%%%"))
        return statement

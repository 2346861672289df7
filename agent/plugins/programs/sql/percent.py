"""The meaning of `%%` for the drivers of BigQuery and ClickHouse, which turn it into `%`.

Only a query's author knows whether it relies on that, so the config must say. `sqlQuote` escapes each `%`.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from threading import Event
from typing import Final

from prime._contract import WRONG_CONFIG

from .. import environment
from ..reporting import Failure
from .alchemy import Other
from .script import Statement
from .url import Url

KEY: Final = "KEEP_PERCENT"


class DoubledPercent(Other):
    """A database with such a driver."""

    def __init__(self, url: Url, stop: Event, *, transaction: bool) -> None:
        super().__init__(url, stop, transaction=transaction)
        self._keeps = environment.flag(KEY, default=False) if os.environ.get(KEY, "").strip() else None

    def check_statements(self, statements: Iterable[Statement]) -> None:
        ambiguous = next((statement for statement in statements if "%%" in statement.text), None)
        if self._keeps is None and ambiguous is not None and self._converts_percent():
            place = ambiguous.place(ambiguous.text.index("%%"))
            cure = f'set {KEY}: "true" in the task\'s config if it means %%, or "false" if it means %'
            raise Failure(f"{place}: the driver would send %% as %, so no statement was run; {cure}", WRONG_CONFIG)

    def _converts_percent(self) -> bool:
        """Return whether the installed version of the driver turns `%%` into `%`."""
        return True

    def _for_driver(self, statement: Statement) -> Statement:
        """Return a statement as the driver must get it."""
        if self._keeps and "%%" in statement.text and self._converts_percent():
            return statement._replace(text=statement.text.replace("%%", "%%%%"))
        return statement

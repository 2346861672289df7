"""The meaning of `%%` for the drivers of BigQuery and ClickHouse, which turn it into `%`.

Queries rely on that rule, so it holds by default. The texts of `sqlQuote` have an escape in place of each `%`.
"""

from __future__ import annotations

import os
import re
from threading import Event
from typing import Final

from .. import environment
from ..reporting import warn
from .alchemy import Other
from .dialects import PERCENT, Dialect
from .script import Statement, quoted_texts
from .url import Url

KEY: Final = "KEEP_PERCENT"


class DoubledPercent(Other):
    """A database with such a driver."""

    def __init__(self, url: Url, stop: Event, *, transaction: bool) -> None:
        super().__init__(url, stop, transaction=transaction)
        self._keeps = environment.flag(KEY, default=False) if os.environ.get(KEY, "").strip() else None

    def _for_driver(self, statement: Statement) -> Statement:
        return for_driver(statement, self._url.dialect, keeps=self._keeps)


def for_driver(statement: Statement, dialect: Dialect, *, keeps: bool | None) -> Statement:
    """Return a statement as the driver must get it. keeps: the config; None = it is not set, which gives a warning."""
    if keeps is None and "%%" in statement.text:
        keeps = _is_literal(statement.text, dialect)
        cure = f'set {KEY}: "true" if it means %%, or "false" if it means %'
        warn(f"warning: {statement.place()}: %% reaches the server as {'%%' if keeps else '%'}; {cure}")
    return statement._replace(text=statement.text.replace("%%", "%%%%")) if keeps else statement


def _is_literal(text: str, dialect: Dialect) -> bool:
    """Return whether the driver's rule has damaged such a statement in 0.23.0, so that no right result needs it."""
    texts = quoted_texts(text, dialect)
    lengths = [{*map(len, re.findall("%+", one))} for one in texts]
    is_doubled = "%%%" in text or text.count("%%") > sum(one.count("%%") for one in texts)  # or as an operator
    has_format = {1, 2} in lengths and re.search(r"(?i)\b(format|printf)\w*\s*\(", text) is not None  # '%d%%'
    has_value = "clickhouse" in dialect.schemes and 2 * PERCENT in text  # 0.23.0 escaped it only for BigQuery
    return not is_doubled and (has_format or has_value)

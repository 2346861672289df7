"""Lists in pages that fit into the result of a tool.

A page of the API can be too long for one result. So the cursor of a tool has two parts: how many items of a page the
assistant already has, and the API's own cursor of that page.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from agent.cli.assistant.results import as_json, fits
from agent.cli.common import USAGE, fail

Fetch = Callable[[str | None], Mapping[str, Any]]  # returns the page of the API at its cursor


def page_of(fetch: Fetch, key: str, cursor: str | None) -> str:
    """Return as many items of the list `key` as fit, and a `next_cursor` unless they are the last."""
    number, colon, api_cursor = (cursor or "0:").partition(":")
    if not (colon and number.isdecimal()):
        fail(f"cursor: expected the next_cursor of an earlier result, got {cursor!r}", USAGE)
    skipped = int(number)
    response = fetch(api_cursor or None)
    items = response[key][skipped:]
    following = response.get("next_cursor")
    page = {**response, key: items, "next_cursor": f"0:{following}" if following else None}
    while len(items) > 1 and not fits(page):
        items = items[: len(items) * 3 // 4]
        page = {**response, key: items, "next_cursor": f"{skipped + len(items)}:{api_cursor}"}
    return as_json(page)

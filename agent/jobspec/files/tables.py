"""The keys `reads` and `writes` of a job or a step, as written in its file."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from agent.jobspec.files.asset_parsers import SOURCES_MAX
from agent.jobspec.files.node_reader import Reader


def read_tables(reader: Reader, key: str) -> tuple[str, ...] | UnsetType:
    """Read a list of tables. Without any the result is UNSET, so that the job keeps its hash."""
    texts = reader.strings(key)
    if len(texts) > SOURCES_MAX:
        reader.problem(key, f"expected at most {SOURCES_MAX} tables, got {len(texts)}")
        return UNSET
    return texts if texts and reader.check_items(key, _check_name) else UNSET


def _check_name(text: str) -> None:
    if not text.strip():
        raise ValueError("expected the name of a table, such as raw.orders or s3://drop/orders")

"""Finished runs as the history keeps them."""

from __future__ import annotations

from msgspec import structs

from agent.store.history.history import HistoryRow

DAY_MS = 24 * 3600 * 1000


def ended(index: int, ordinal: int = 0, **fields: object) -> HistoryRow:
    """A run that ended at (index, ordinal), created at `index` milliseconds."""
    run = HistoryRow(
        index=index,
        ordinal=ordinal,
        run_id=f"RUN{index:06d}X{ordinal}",
        project="shop",
        namespace="dwh",
        job="orders",
        origin="schedule",
        state="success",
        reason=None,
        requested_by="alice",
        scheduled_at_ms=index - 10,
        created_at_ms=index,
        started_at_ms=index + 1,
        finished_at_ms=index + 2,
        record=b"packed run " * 20,
    )
    return structs.replace(run, **fields)


def ids(runs: list[HistoryRow]) -> list[str]:
    return [run.run_id for run in runs]

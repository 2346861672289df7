"""The row with the state of a job or an Airflow asset, and shelves of extra rows (docs/design/tasks.md#state)."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow

ASSETS_MAX: Final = 1000  # rows of one namespace (P12)
ASSETS_BYTES_MAX: Final = 8 * 1024 * 1024  # of their values
SHELF_ROWS_MAX: Final = 10_000
SHELF_BYTES_MAX: Final = 8 * 1024 * 1024  # of their names and values
ROW_BYTES_MAX: Final = 256 * 1024  # of one value on a shelf
NO_ROW: Final = b"null"  # the value that deletes a row from a shelf


class Shelf(StrEnum):
    """A group of extra state rows with its own quota, relative to the run that uses it."""

    JOB = "job"  # belongs to the run's job, like its state
    EVENTS = "events"  # the past asset events of the run's namespace
    IMPORTS = "imports"  # what the run's namespace has taken over from Airflow


class StoredState(FrozenRow, frozen=True):
    """A JSON object that lasts between runs.

    Attributes:
        version: grows with each change.
        run: the run that has changed it; "" = a user has.
        base: the version that this run had loaded.
    """

    value: bytes = b"{}"
    version: Count = 0
    run: str = ""
    base: Count = 0
    at_ms: int | None = None

    def continues(self, run_id: str, version: int) -> bool:
        """Return whether nothing but a run itself has changed the state since it loaded a version."""
        return version == self.version or (run_id, version) == (self.run, self.base)


NO_STATE: Final = StoredState()


class RowChange(FrozenRow, frozen=True):
    """A new value for a row that still has `version`. A missing row has version 0, and `NO_ROW` deletes the row.

    Attributes:
        shelf: None = the row is the state of the asset `name`.
    """

    shelf: Shelf | None
    name: str
    version: Count
    value: bytes


def asset_key(project: str, namespace: str, asset: str) -> str:
    """Return the key of an asset's row. That of a job is `project/job`."""
    return f"{project}/{namespace}/{asset}"


def job_shelf(project: str, job: str) -> str:
    """Return the key of a job's shelf."""
    return f"{project}/{job}"


def events_shelf(project: str, namespace: str) -> str:
    """Return the key of the shelf with a namespace's past events. Only the released rules call this."""
    return shelf_key(Shelf.EVENTS, project, namespace, "")


def shelf_key(shelf: Shelf, project: str, namespace: str, job: str) -> str:
    """Return the key of a shelf that a job uses."""
    return job_shelf(project, job) if shelf is Shelf.JOB else f"{project}/{namespace}/{shelf}"

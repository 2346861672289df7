"""The conversion of what a job reads and writes to its row in the run table."""

from __future__ import annotations

from agent.jobspec.render.resources import Resources
from agent.runtable.rows.catalog_rows import JobResources, TableRead


def resource_row(found: Resources) -> JobResources:
    """Return the row of a job's resources."""
    reads = tuple(TableRead(*read) for read in found.reads)
    return JobResources(found.destination, found.sources, found.destinations, reads)

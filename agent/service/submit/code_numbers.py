"""The number of the code that a new run carries."""

from __future__ import annotations

from agent.jobspec.job_blob import JobBlob
from agent.lineage.job_keys import record_of
from agent.runtable.rows.code_rows import EARLIER, FIRST, Codes
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.changes import variables_in
from agent.service.jobs.code.versions import Version
from agent.service.jobs.job_validation import Scope


async def number_of(catalog: Catalog, scope: Scope, blob: JobBlob) -> int:
    """Return the number of the code that a job has in a scope. Raises BlobError.

    The caller has read both a moment ago. If an apply has come in between, their number is unknown, and so EARLIER.
    """
    key = scope.project, blob.job.name
    if not record_of(catalog.table, key).codes:
        return FIRST
    row = catalog.applied(*key)
    if row is None:
        return EARLIER
    number = Codes.unpacked(record_of(catalog.table, key).codes).present
    variables = variables_in(catalog.project(scope.project), row.namespace)
    applied = Version.of_blob(await catalog.job_blob(row), variables, scope.plugins)
    given = Version.of_blob(blob, scope.variables, scope.plugins)
    is_applied = given.as_written == applied.as_written and given.variables == applied.variables
    return number if is_applied else EARLIER

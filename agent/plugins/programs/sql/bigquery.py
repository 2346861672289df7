"""BigQuery. prime chooses the ID of each job, so that it can cancel the job and decide whether to resubmit it."""

from __future__ import annotations

import re
import time
import uuid
import warnings
from contextlib import suppress
from typing import Any, Final

from ..reporting import Failure, warn
from .databases import WRITES, Count, drain
from .percent import DoubledPercent
from .script import Statement, split

_RESUBMIT_S: Final = 2400  # the driver's own limit
_TEMPORARY: Final = re.compile(r"(?i)(job)?(rateLimitExceeded|backendError|internalError|badGateway)")


def is_script(statements: list[Statement]) -> bool:
    """Return whether a job can fail after a part of it has taken effect. prime cannot see inside a procedure."""
    return len(statements) > 1 or any(statement.verb in ("CALL", "EXECUTE") for statement in statements)


class BigQuery(DoubledPercent):
    """BigQuery, with `_query_and_wait` in place of the client method that the driver's cursors call."""

    _job: tuple[str, str | None] | None = None  # the newest job's ID, and its location once the server has named it

    def connect(self) -> None:
        warnings.filterwarnings("ignore", "Cannot create (a )?BigQuery Storage client")
        super().connect()
        self._client = self._connection._client  # noqa: SLF001 - as its dialect does
        self._client.query_and_wait = self._query_and_wait
        self._disable_storage_api()

    def _disable_storage_api(self) -> None:
        """Fetch rows through the REST API, because the Job User role does not allow the Storage Read API.

        If its package is installed, the driver would use that API for every result of `_query_and_wait`.
        """
        self._connection._bqstorage_client = None  # noqa: SLF001 - the dialect has no option for it
        self._connection._owns_bqstorage_client = False  # noqa: SLF001 - or `close` would use the client

    def cancel(self) -> None:
        from google.api_core.exceptions import NotFound

        if self._job is not None:
            job_id, location = self._job
            with suppress(NotFound):  # the job is still on its way, and the task repeats the cancel
                self._client.cancel_job(job_id, location=location)

    def _run(self, statement: Statement) -> Any:
        self._statement = statement
        try:
            return super()._run(self._for_driver(statement))
        except Exception:
            with suppress(Exception):  # the job may still run if only the polling failed
                self.cancel()
            raise

    def _query_and_wait(self, query: str, *, job_config: Any, page_size: int | None = None, **_options: Any) -> Any:
        """Return the rows of a query. It is resubmitted only after the server has confirmed that its job failed."""
        from google.api_core.exceptions import GoogleAPICallError, RetryError
        from google.api_core.retry import Retry, exponential_sleep_generator, if_exception_type

        through_outages = Retry(if_exception_type(RetryError), timeout=_RESUBMIT_S)
        deadline_s = time.monotonic() + _RESUBMIT_S
        delays_s = exponential_sleep_generator(1, 60)
        while True:
            job = self._submit(query, job_config)
            self._job = job.job_id, job.location
            try:
                return through_outages(job.result)(page_size=page_size)
            except GoogleAPICallError:
                job.reload()
                reason = (job.error_result or {}).get("reason", "")
                if not _TEMPORARY.fullmatch(reason) or time.monotonic() > deadline_s:
                    raise
                self._announce_resubmission(f"BigQuery job {job.job_id} failed with {reason}")
                if self._stop.wait(next(delays_s)):
                    raise

    def _submit(self, query: str, config: Any) -> Any:
        """Create a job. The request is safe to repeat, because the server rejects a second job with the same ID."""
        from google.api_core.exceptions import Conflict, NotFound
        from google.api_core.retry import Retry, if_exception_type
        from google.cloud.bigquery.retry import DEFAULT_JOB_RETRY

        job_id = f"prime_{uuid.uuid4().hex}"
        self._job = job_id, None
        try:
            return self._client.query(query, config, job_id=job_id, retry=DEFAULT_JOB_RETRY, job_retry=None)
        except Conflict as error:  # a response was lost. The message names the job as PROJECT:LOCATION.ID
            named = re.search(rf":([\w-]+)\.{job_id}", str(error))
        location = named[1] if named else None
        self._job = job_id, location
        return Retry(if_exception_type(NotFound))(self._client.get_job)(job_id, location=location)

    def _announce_resubmission(self, cause: str) -> None:
        """Log that the statement runs again. Raises Failure for a script, which could repeat a change."""
        place = self._statement.place()
        if is_script(split(self._statement.text, self._statement.file, self._url.dialect)):
            cure = "check the tables before you rerun it, unless the script is idempotent"
            raise Failure(f"{place}: {cause}, and earlier statements may have taken effect; {cure}")
        warn(f"{place}: {cause}; resubmitting the statement")

    def _count(self, cursor: Any, statement: Statement) -> Count | None:
        """A change can have the columns of its table, without rows."""
        if not cursor.description:
            return super()._count(cursor, statement)
        if rows := drain(cursor):
            return Count(rows, written=False)
        return Count(max(0, cursor.rowcount), written=cursor.rowcount > 0 or statement.verb in WRITES)

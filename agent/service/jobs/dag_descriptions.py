"""The description that the job of a DAG has among its assets."""

from __future__ import annotations

import asyncio

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.python_calls import is_dag
from agent.service.context import Context
from prime._dag_contract import DAG_FILE, DagDescription, described


async def description_of(context: Context, source: JobBlob | Bundle) -> DagDescription | None:
    """Return the description of a DAG, None for another kind of job. Raises BlobError."""
    if not is_dag(source.job) or DAG_FILE not in source.assets:
        return None
    data = await context.load(source.assets[DAG_FILE])
    return await asyncio.to_thread(decoded_description, data)


def decoded_description(data: bytes) -> DagDescription | None:
    """Return the description in the content of its asset, None if that is no description."""
    try:
        return msgspec.convert(described(msgspec.json.decode(data)), DagDescription)
    except msgspec.DecodeError, ValueError, LookupError, TypeError, AttributeError:  # a user has written the asset
        return None

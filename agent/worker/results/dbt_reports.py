"""The report that the task `dbt` leaves in `out/value`: masked, cut and stored. Its loss fails no attempt."""

from __future__ import annotations

import asyncio
import secrets as randomness
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import IO, TYPE_CHECKING, Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.secret_search import SecretSearch
from agent.jobspec.task_outputs import decode_outputs, encode_outputs, parse_outputs
from agent.util import dbt_report
from agent.util.dbt_report import Node, Place
from agent.util.value_file import PIECE_BYTES, Column, Held
from executors.masking import Masker, maskable
from prime._dbt_contract import REPORT_BYTES_MAX, REPORT_MARK, RESULTS, SQL_BYTES_MAX

if TYPE_CHECKING:  # `prime job exec` imports this module on systems on which no agent runs
    from agent.cluster.value_replication import Values
    from agent.runtable.rows.model import Run

SPREAD_S: Final = 5.0  # the end of an attempt waits no longer; the other agents fetch the file later


def read_report(
    opened: Callable[[], IO[bytes] | None], secrets: Callable[[], SecretSearch]
) -> tuple[bytes | None, dict[str, object]]:
    """Return the file to store, None if there is no report, and the outputs that have come with it.

    Blocks. Raises ValueError for a damaged report, and what `secrets` raises.
    """
    try:
        if (file := opened()) is None:
            return None, {}
        with file:
            lines = file.read(REPORT_BYTES_MAX).splitlines() if file.read(len(REPORT_MARK)) == REPORT_MARK else []
    except OSError, ValueError:  # any task may have something of this name
        return None, {}
    if not lines:
        return None, {}
    masker = Masker(maskable((secret.name, secret.text) for secret in secrets().secrets))
    outputs = parse_outputs(b'{"%s":%s}' % (RESULTS.encode(), lines[0]))
    nodes = [_masked(msgspec.json.decode(line, type=Node), masker) for line in lines[1:]]
    return dbt_report.encode(nodes), outputs if outputs[RESULTS] else {}


def _masked(node: Node, masker: Masker) -> Node:
    def masked(text: str) -> bytes:  # without the NUL, an end that is like the beginning of a secret would be masked
        return (masker.feed(text.encode() + b"\0") + masker.finish()).removesuffix(b"\0")

    sql = masked(node.sql)
    columns = tuple(Column(masked(one.name).decode(), masked(one.type).decode()) for one in node.columns)
    return Node(node.id, sql[:SQL_BYTES_MAX].decode(errors="ignore"), len(sql) > SQL_BYTES_MAX, columns)


async def store_report(report: bytes, outputs: bytes, values: Values, run: Run, now_ms: int) -> bytes:
    """Store a report, and return the outputs with its place. Raises ValueGone, OutputsRefused."""

    async def pieces() -> AsyncIterator[bytes]:
        for offset in range(0, len(report), PIECE_BYTES):
            yield report[offset : offset + PIECE_BYTES]

    salt = randomness.token_hex(8)
    origin = (run.project, run.namespace, run.job, run.id, run.scheduled_at_ms)
    held = await values.local.put(
        Held(dbt_report.value_id(run.id, salt), *origin, now_ms, len(report), spare=True), pieces()
    )
    with suppress(Refusal, TimeoutError):
        async with asyncio.timeout(SPREAD_S):
            await values.spread(held)
    return encode_outputs({**decode_outputs(outputs), dbt_report.OUTPUT: Place(salt, held.size, held.pieces)})

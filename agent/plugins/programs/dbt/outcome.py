"""How both runners of the task `dbt` leave their results for the agent: the outputs, and then the report."""

from __future__ import annotations

import os
import socket
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from prime._contract import OUTPUTS_BYTES_MAX, VALUE_ROOM
from prime._dbt_contract import RESULTS

from ..reporting import encode_outputs, masked, warn, write_outputs
from . import report
from .models import Listed
from .project_copy import vanishes
from .results import Progress, Result, outputs_of

SUMMARY_BYTES_MAX: Final = 60_000  # of the outputs beside `results`


def without_secrets(text: str) -> str:
    """Return a text with dbt's secret variables masked."""
    return masked(text, (value for name, value in os.environ.items() if name.startswith("DBT_ENV_SECRET")))


class Outcome:
    """The outputs of an attempt. The summary comes first, so that a retry has it even if the statistics hang."""

    def __init__(self, scratch: Path, listed: Listed | None) -> None:
        self._scratch = scratch.resolve()
        self._listed = listed
        self._room = int(os.environ.get(VALUE_ROOM) or OUTPUTS_BYTES_MAX)
        self._outputs: dict[str, object] = {}
        self._resumable = False
        self._host = ""
        self._sql: Mapping[str, str] = {}  # what the agent gets of the compiled SQL

    def write_summary(
        self, results: Sequence[Result], before: Progress, databases: Collection[str], *, resumable: bool
    ) -> None:
        """Write the counts, the failures and the nodes for a retry. databases: those of DuckDB."""
        self._resumable = resumable and not any(vanishes(path, self._scratch) for path in databases)
        self._host = socket.gethostname() if any(Path(path).is_file() for path in databases) else ""
        most = min(self._room, SUMMARY_BYTES_MAX)
        self._outputs = outputs_of(results, before, resumable=self._resumable, host=self._host, bytes_max=most)
        write_outputs(self._outputs)

    def write_nodes(
        self,
        results: Sequence[Result],
        kept: Collection[str],
        stats: report.TableStats,
        observed: Mapping[str, Any],
        sql: Mapping[str, str],
    ) -> None:
        """Add the output `results` and the report of a job with `MODELS`.

        kept: the nodes that an earlier attempt has done. observed: the result of `Listed.observations`.
        """
        if self._listed is None:
            return
        for node, error in sorted(stats.errors.items())[:1]:
            warn(without_secrets(f"warning: TABLE_STATS failed {len(stats.errors)} times, including {node}: {error}"))
        results = [one._replace(rows=stats.rows.get(one.node, one.rows)) for one in results]
        by_node = {**self._listed.results(results, kept, resumable=self._resumable, host=self._host), **observed}
        outputs = {**self._outputs, RESULTS: by_node}
        if fits := len(encode_outputs(outputs)) <= self._room:
            write_outputs(outputs)
        self._leave_report(sql, stats, None if fits else by_node)

    def _leave_report(self, sql: Mapping[str, str], stats: report.TableStats, unsent: object) -> None:
        """unsent: the output `results` if a pod cannot return it, else None."""
        data, left_out = report.report_of(sql, stats.columns, unsent)
        if left_out:
            warn(f"warning: the compiled SQL and columns of {left_out} nodes exceed the size limit and were not saved")
        try:
            report.leave(data)
            self._sql = sql
        except OSError as error:
            warn(f"warning: cannot save the compiled SQL: {error}")
            if unsent:
                warn("warning: this run's result applies to all its models; set metadata.kubernetes.large_outputs")

    def sql_command(self, node: str) -> str:
        """Return the command that shows the compiled SQL of a node, "" if the agent has none."""
        return self._listed.sql_command(node) if self._listed is not None and node in self._sql else ""

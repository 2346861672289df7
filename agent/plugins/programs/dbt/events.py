"""What dbt's JSON log says about an invocation, and the results that follow from the log and the artifact together.

The artifact alone is not enough. After a stop or a failed hook, dbt 2 reports every node as `error`, including models
whose rows are committed. It also leaves out a microbatch model that has failed.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timezone
from typing import Any, Final

from .results import Result, result_of, with_unreached

_ERROR_LABEL: Final = re.compile(r"^\[error\]:? (\[[^\]]*\]: )?")
_BATCHES: Final = re.compile(r"Executing microbatch model .* \(start=(.{19}) UTC, end=(.{19}) UTC\)")  # has no fields
_TEST_ERROR: Final = re.compile(r"(?s)Error materializing test [^\n]*\n(.*?)(?:\. Treating as failing test\.)?\s*")
_PRINTED: Final = ("PrintEvent", "ListCmdOut")


class Events:
    """The facts in the log of one invocation. Nodes are known by their ids.

    Attributes:
        invocation: the id that its artifacts have too.
        printed: the lines of `dbt ls`, and of `print` in macros.
        error: the first error that belongs to no node.
        started: the nodes that dbt has begun.
    """

    def __init__(self) -> None:
        self.invocation = ""
        self.printed: list[str] = []
        self.error = ""
        self.started: set[str] = set()
        self._open = Counter[str]()  # the batches of a model can start and finish under its id
        self._finished: dict[str, Result] = {}
        self._errors: dict[str, str] = {}
        self._failed_hooks: set[str] = set()
        self._batches: dict[str, list[list[int]]] = {}

    def add(self, event: Mapping[str, Any]) -> None:
        """Note a line of the log."""
        info = event["info"]
        data = event.get("data") or {}
        about = data.get("node_info") or {}
        node = about.get("unique_id") or ""
        text = info.get("msg") or ""
        self.invocation = self.invocation or info.get("invocation_id") or ""
        if info.get("name") in _PRINTED:
            self.printed.append(text)
        elif node.startswith("operation.") and about.get("node_status") == "error":
            self._failed_hooks.add(node)
        elif info.get("name") == "NodeStart":
            self.started.add(node)
            self._open[node] += 1
        elif info.get("name") == "NodeFinished":
            self._finish(node, data.get("run_result") or {})
        elif info.get("level") == "error" and node:
            self._errors.setdefault(node, _ERROR_LABEL.sub("", text))
        elif info.get("level") == "error":
            self.error = self.error or _ERROR_LABEL.sub("", text)
        elif node and (found := _BATCHES.match(text)):
            self._batches[node] = [[milliseconds(found[1]), milliseconds(found[2])]]

    def _finish(self, node: str, ending: Mapping[str, Any]) -> None:
        self._open[node] -= 1
        if self._open[node] <= 0 and ending.get("status"):
            self._finished[node] = result_of({**ending, "unique_id": node, "failures": ending.get("num_failures")})

    def results(self, entries: Sequence[Mapping[str, Any]], selected: Collection[str]) -> list[Result]:
        """Return a result for each selected node, and for each other node or hook that has failed.

        entries: those of `run_results.json`. A selected node without any result is `skipped`, and so runs again.
        """
        written = {one.node: one for one in map(result_of, entries)}
        found = []
        for node in sorted({*written, *self._finished}):
            result = self._result(node, written.get(node))
            if result is not None and (node in selected or result.failed):
                found.append(result._replace(rows=result.rows or None))  # dbt 2 reports 0 if it does not know
        hooks = self._failed_hooks.difference(one.node for one in found)
        found += (Result(node, "error", self.error) for node in sorted(hooks))
        return with_unreached(found, selected)

    def _result(self, node: str, written: Result | None) -> Result | None:
        """Return how a node has ended, None if it has not. The log decides, and the artifact adds details."""
        logged = self._finished.get(node)
        result = logged or written
        if result is None:
            return None
        is_known = logged is not None or node in self._errors or result.is_hook
        if result.failed and not is_known:  # the artifact blames it for an error of the whole invocation
            return None
        if written is not None and written.status == result.status:
            result = written
        if result.status == "error":
            return result._replace(message=_longer(result.message, self._errors.get(node, "")))
        if result.failed and (found := _TEST_ERROR.fullmatch(self._errors.get(node, ""))):  # dbt 2 says it found a row
            return result._replace(status="error", message=found[1].strip(), failures=None)
        if result.failed and node.startswith("unit_test.") and not result.message:
            return result._replace(message="the model's rows differ from the expected rows")
        if result.failures and "result" not in result.message:  # dbt 2 says only "Error"
            return result._replace(message=f"Got {result.failures} result{'s' * (result.failures != 1)}")
        return result

    def begun(self) -> set[str]:
        """Return the nodes that may have changed the warehouse. dbt also starts the nodes that it then skips."""
        return self.started - {node for node, result in self._finished.items() if result.status == "skipped"}

    def batches(self, node: str, entries: Sequence[Mapping[str, Any]]) -> list[list[int]]:
        """Return the periods that a microbatch model has built, in milliseconds. It is empty if dbt does not say."""
        for entry in entries:
            if entry["unique_id"] == node and entry.get("batch_results"):
                return [[*map(milliseconds, batch)] for batch in entry["batch_results"].get("successful") or ()]
        return self._batches.get(node, [])


def _longer(written: str, logged: str) -> str:
    """Return the artifact's error, unless it is only a heading such as "Compilation Error"."""
    return written if "\n" in written or len(written) >= len(logged) else logged


def milliseconds(text: str) -> int:
    """Return a time of dbt, which is in UTC unless it has an offset."""
    time = datetime.fromisoformat(re.sub("Z$", "+00:00", text))  # Python 3.10 does not know Z
    return round(time.replace(tzinfo=time.tzinfo or timezone.utc).timestamp() * 1000)

"""The column of a run list that tells a job's runs apart: their names, or else their partitions, events or params."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api

PARAMS_WIDTH: Final = 60
Row = Sequence[object]


def with_names(head: list[str], rows: Sequence[Row], response: api.RunsAnswer) -> tuple[list[str], Sequence[Row]]:
    """Return a table of runs with the column. In a pipe it comes last, and only for a job that sets `run_name`."""
    runs = response["runs"]
    if not sys.stdout.isatty():
        if not response["named"]:
            return head, rows
        return [*head, "NAME"], [(*row, run["name"]) for row, run in zip(rows, runs, strict=True)]
    title = _title(runs)
    labels = [run["partition_key"] if title == "PARTITION" else _label(run) for run in runs]
    if not any(labels):
        return head, rows
    labelled = [(*row[:2], label, *row[2:]) for row, label in zip(rows, labels, strict=True)]
    return [*head[:2], title, *head[2:]], labelled


def _title(runs: Sequence[api.RunView]) -> str:
    if any(run["name"] for run in runs):
        return "NAME"
    if all(run["partition_key"] for run in runs):
        return "PARTITION"
    return "EVENT" if all(map(_event, runs)) else "PARAMS"


def _label(run: api.RunView) -> str | None:
    """Return a run's name, event or params."""
    partition = (key := run["partition_key"]) and f"partition {key}"
    if not (name := run["name"]):
        return partition or _event(run) or _params(run)
    original_names = ", ".join(run["original_names"].values())  # `run_name` reads only the safe names
    detail = partition or original_names
    return f"{name} ({detail})" if detail else name


def _event(run: api.RunView) -> str | None:
    """Return the file or key of a run's event. A long path keeps its end, which has the file's name."""
    text = run["event_file"] or run["event_key"]
    return f"…{text[1 - PARAMS_WIDTH :]}" if text and len(text) > PARAMS_WIDTH else text


def _params(run: api.RunView) -> str | None:
    original_names = run["original_names"]
    params = {**original_names, **(run["params"] or {}), **original_names}  # first, so that they are not cut off
    pairs = [f"{name}={_value(value)}" for name, value in params.items()]
    text = " ".join([*pairs, *(f"{name}=…" for name in run["params_omitted"])])
    return f"{text[: PARAMS_WIDTH - 1]}…" if len(text) > PARAMS_WIDTH else text or None


def _value(value: object) -> str:
    if isinstance(value, dict) and value.keys() == {"upload", "name", "size"}:
        value = value["name"]
    is_word = isinstance(value, str) and value.split() == [value]
    return str(value) if is_word else formatting.inline_json(value)

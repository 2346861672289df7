"""The peak memory and CPU time of a run's attempts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.cli.terminal import formatting
from agent.util.sizes import memory_text

if TYPE_CHECKING:
    from agent.cli import api


def show_usage(run: api.RunView) -> None:
    """Print a row for each measured attempt, and a note on the highest peak that exceeds its request."""
    rows = []
    excesses = []
    for instance in run["instances"]:
        for attempt in instance["attempts"]:
            if usage := attempt["usage"]:
                peak = usage["peak_memory_bytes"]
                memory = f"{memory_text(peak)} ({usage['memory_source']})" if peak else None
                cpu = f"{usage['cpu_ms'] / 1000:.2f}s ({usage['cpu_source']})"
                rows.append([instance["name"], attempt["number"], memory, cpu])
                if peak and (request := instance["memory_request_bytes"]) and peak > request:
                    excesses.append((peak, request, instance["name"]))
    if rows:
        formatting.table(["INSTANCE", "ATTEMPT", "PEAK MEMORY", "CPU TIME"], rows)
    if excesses:
        peak, request, name = max(excesses)
        formatting.note(f"note: {name} used {memory_text(peak)} of memory, but requested only {memory_text(request)}")

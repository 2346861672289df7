"""Amounts of memory in messages."""

from __future__ import annotations


def memory_text(size_bytes: int) -> str:
    """Format an amount in the units of job files, rounded to two decimals: `512Mi`, `1.5Gi`."""
    for unit, unit_bytes in (("Ti", 2**40), ("Gi", 2**30), ("Mi", 2**20), ("Ki", 2**10)):
        if size_bytes >= unit_bytes:
            return f"{round(size_bytes / unit_bytes, 2):g}{unit}"
    return str(size_bytes)

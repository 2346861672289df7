"""Starts `dbt_list` with the interpreter that a task with this config would get. The command line runs it."""

from __future__ import annotations

from .dbt_start import main

if __name__ == "__main__":
    main("dbt_list")

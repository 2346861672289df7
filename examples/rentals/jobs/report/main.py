# /// script
# dependencies = ["duckdb>=1.1", "psycopg[binary]>=3.2", "tabulate>=0.9"]
# ///
"""Writes the rentals and revenue of each station in one week to the run's workspace."""

import json
import os
from datetime import date
from pathlib import Path

from lib.warehouse import connect
from tabulate import tabulate

week = date.fromisoformat(os.environ["WEEK"])
with connect() as warehouse:
    query = "SELECT station, rentals, minutes, cents FROM station_weeks WHERE week = $1 ORDER BY cents DESC"
    rows = warehouse.execute(query, [week]).fetchall()

lines = [(station, rentals, minutes, cents / 100) for station, rentals, minutes, cents in rows]
table = tabulate(
    lines, ("station", "rentals", "minutes", "revenue"), tablefmt="github", floatfmt=(None, ".0f", ".0f", ".2f")
)
Path(os.environ["WORKSPACE"], "report.md").write_text(f"# The week from {week}\n\n{table}\n")
Path(os.environ["JOB_DIR"], "out/outputs.json").write_text(json.dumps({"cents": int(sum(row[3] for row in rows))}))

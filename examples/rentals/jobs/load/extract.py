# /// script
# dependencies = ["duckdb>=1.1", "psycopg[binary]>=3.2"]
# ///
"""Copies one day of the export into the table `extracted`, with times and prices in the warehouse's formats."""

import csv
import os
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path

from lib.warehouse import connect

day = date.fromisoformat(os.environ["DAY"])
rows = []
with Path(os.environ["JOB_DIR"], "in/exports/rentals.csv").open(encoding="utf-8", newline="") as export:
    for line in csv.DictReader(export, delimiter=";"):
        started = datetime.strptime(line["started"] + "Z", "%d.%m.%Y %H:%M%z")
        if started.date() == day:
            cents = int(Decimal(line["price"].replace(",", ".")) * 100)
            rows.append((int(line["id"]), day, line["station"], int(line["minutes"]), cents))

with connect() as warehouse:
    warehouse.execute("CREATE TABLE IF NOT EXISTS extracted (id int, day date, station text, minutes int, cents int)")
    warehouse.execute("DELETE FROM extracted WHERE day = $1", [day])
    for row in rows:
        warehouse.execute("INSERT INTO extracted VALUES ($1, $2, $3, $4, $5)", row)
print(f"extracted {len(rows)} rentals of {day}")

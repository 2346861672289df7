# /// script
# dependencies = ["duckdb>=1.1", "psycopg[binary]>=3.2", "pyarrow>=17", "tabulate>=0.9"]
# ///
"""The first and the last job of the pipeline. Between them are `load` and `models`."""

import csv
import os
from datetime import datetime
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
from lib.warehouse import connect

import prime

JUNE = {"end_date": "2025-06-30"}
DAILY = {"cron": "0 2 * * *", "start": "2025-05-31", "schedule": JUNE, "window": "1d"}
WEEKLY = {"cron": "0 4 * * MON", "start": "2025-06-02", "schedule": JUNE, "window": "1w"}
TASK = {"config": {"URL": "{{ .proj.warehouse }}", "REPORTS": "{{ .proj.reports }}"}}
ANNOUNCE = {  # a hook that runs after the task; a real one might post to a chat
    "name": "shell",
    "instance": "announce",
    "hooktype": "post",
    "config": {"SCRIPT": "echo the rentals of {{ .DSTART | Date }} are ready"},
}
COLUMNS = pa.schema({"id": "int64", "day": "date32", "station": "string", "minutes": "int64", "cents": "int64"})


@prime.job(**DAILY, files=["exports"], writes=["extracted"], task=TASK, hooks=[ANNOUNCE])
def extract(run: prime.Run):
    """Copies one day of the export into the table `extracted`, and returns it as a frame."""
    rows = []
    with Path("exports/rentals.csv").open(encoding="utf-8", newline="") as export:
        for line in csv.DictReader(export, delimiter=";"):
            if datetime.strptime(line["started"] + "Z", "%d.%m.%Y %H:%M%z").date() != run.day:
                continue
            if "," not in line["price"]:
                raise prime.Fail(f"rental {line['id']}: price {line['price']} has no decimal comma")
            cents = int(Decimal(line["price"].replace(",", ".")) * 100)
            rows.append((int(line["id"]), run.day, line["station"], int(line["minutes"]), cents))

    with connect() as database:
        columns = "id int, day date, station text, minutes int, cents int"
        database.execute(f"CREATE TABLE IF NOT EXISTS extracted ({columns})")
        database.execute("BEGIN")
        database.execute("DELETE FROM extracted WHERE day = $1", [run.day])
        for row in rows:
            database.execute("INSERT INTO extracted VALUES ($1, $2, $3, $4, $5)", row)
        database.execute("COMMIT")
    print(f"extracted {len(rows)} rentals of {run.day}")
    return pa.Table.from_pylist([dict(zip(COLUMNS.names, row, strict=True)) for row in rows], COLUMNS)


@prime.job(**WEEKLY, needs=[extract, "models"], reads=["station_weeks"], task=TASK)
def report(extract: prime.Ticks[pa.Table], run: prime.Run):
    """Writes the rentals and revenue of each station in one week."""
    from tabulate import tabulate

    with connect() as database:
        query = "SELECT station, rentals, minutes, cents FROM station_weeks WHERE week = $1 ORDER BY cents DESC"
        rows = database.execute(query, [run.day]).fetchall()
    week = pa.concat_tables(extract)
    if (counted := sum(row[1] for row in rows)) != len(week):
        raise prime.Fail(f"the models have {counted} rentals, but {len(week)} were extracted")

    lines = [(station, rentals, minutes, cents / 100) for station, rentals, minutes, cents in rows]
    headers, formats = ("station", "rentals", "minutes", "revenue"), (None, ".0f", ".0f", ".2f")
    file = Path(os.environ["REPORTS"], f"{run.day}.md")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"# The week from {run.day}\n\n{tabulate(lines, headers, 'github', formats)}\n")
    return {"cents": int(sum(row[3] for row in rows))}

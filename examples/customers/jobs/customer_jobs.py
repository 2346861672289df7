"""Daily invoices for each customer, and their total."""

import csv
from pathlib import Path

import prime

DAILY = {"cron": "0 2 * * *", "start": "2026-03-01", "window": "1d"}


def rows_of(table: str) -> list[dict[str, str]]:
    """Read a file that stands in for a database table."""
    return list(csv.DictReader(Path("data", f"{table}.csv").read_text().splitlines()))


@prime.job(cron="@hourly", start="2026-03-01", api=True)
def discover() -> None:
    """Add new customers to the set, and end those who have left."""
    customers = rows_of("customers")
    client = prime.Client()
    client.add_partitions("customers", {row["id"]: row["first_day"] for row in customers})
    client.remove_partitions("customers", {row["id"]: row["last_day"] for row in customers if row["last_day"]})


@prime.job(**DAILY, partitions="customers")
def load(run: prime.Run, partition: str) -> list[int]:
    """Load one customer's orders for one day."""
    return [
        int(row["cents"]) for row in rows_of("orders") if (row["customer"], row["day"]) == (partition, str(run.day))
    ]


@prime.job(after=load, partitions="customers")
def invoice(load: list[int]) -> int:
    """Add up one customer's orders."""
    return sum(load)


@prime.job(**DAILY, needs=[invoice])
def total(run: prime.Run, invoice: dict[str, int]) -> int:
    """Add up the invoices of everyone who was a customer on that day."""
    print(run.day, invoice)
    return sum(invoice.values())

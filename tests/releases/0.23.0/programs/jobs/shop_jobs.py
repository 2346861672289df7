"""Steps, items, types, files and defaults."""

import enum
import os
from datetime import date
from pathlib import Path
from typing import NamedTuple

import prime

PLACE = "task" if "PRIME_RUN_ID" in os.environ else "apply"
Status = enum.Enum("Status", {"PAID": "paid"}, type=str)


class Order(NamedTuple):
    day: date
    status: Status


def orders():
    return [Order(date(2026, 3, 1), Status.PAID), None]


@prime.step(for_each=orders)
def described(item):
    return repr(item)


@prime.job(steps=[orders, described])
def export(described, place: str = PLACE):
    print("wrote items", described)
    print("wrote default", place)
    Path("export.csv").write_text("early")
    file = prime.File("export.csv")
    file.path.write_text("late")
    return file, {2: (1,)}


@prime.job(needs=[export, "site", "purge", "load-orders", "check-orders", "vendored", "ordered"])
def report(export):
    print("wrote file", export[0].path.name, export[0].path.read_text(), export[1])

"""A helper of two jobs files, which queries the tables once and keeps them in a file."""

import time
from pathlib import Path


def tables():
    cache = Path("tables.txt")
    if not cache.exists():
        with cache.open("w") as file:
            time.sleep(0.5)
            file.write("orders")
    return cache.read_text().split()

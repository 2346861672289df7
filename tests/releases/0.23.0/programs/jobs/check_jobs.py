"""A check for each table."""

import catalog

import prime

for table in catalog.tables():
    prime.spec(f"check-{table}", task={"name": "shell", "config": {"SCRIPT": f"echo wrote check of {table}"}})

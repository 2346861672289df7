"""A load for each table."""

import catalog

import prime

for table in catalog.tables():
    prime.spec(f"load-{table}", task={"name": "shell", "config": {"SCRIPT": f"echo wrote load of {table}"}})

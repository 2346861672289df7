"""Functions with pandas beside Prefect and Dagster, single warm tasks, and a save under `prime dev`. Asks PyPI."""

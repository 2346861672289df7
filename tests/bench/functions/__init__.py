"""Functions with pandas beside Dagster, single warm tasks, and a save under `prime dev`. Asks PyPI."""

"""The task `dbt` (docs/dbt.md)."""

"""The law for incremental models, with real dbt (docs/design/reads.md)."""

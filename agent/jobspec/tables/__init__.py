"""The tables in a job's queries and dbt models."""

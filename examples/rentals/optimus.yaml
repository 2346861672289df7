# A bicycle rental, with made-up data for 30 days. Python extracts, SQL loads and checks, dbt builds models, and a
# report is written. The warehouse is a DuckDB file, so all agents must be on one host.
# For PostgreSQL, change `warehouse`, `dbt_adapter` and dbt/profiles.yml, and give the pool more slots.
version: 1
project:
  name: rentals
  config:
    executor: process
    pool.warehouse: 1  # only one process can open a DuckDB file
  variables:
    warehouse: duckdb:////tmp/bicycles.duckdb
    dbt_adapter: dbt-duckdb==1.12.0
    reports: /tmp/bicycle-reports
namespaces:
  - name: data
    job:
      path: jobs

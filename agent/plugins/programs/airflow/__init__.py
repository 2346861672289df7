"""The task `airflow`, and the reader of DAG files. Both use the Airflow of the project (docs/design/dags.md)."""

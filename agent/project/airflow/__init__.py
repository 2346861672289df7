"""Airflow's DAG files as jobs (docs/design/dags.md). Nothing here imports Airflow."""

"""Airflow's DAG files as jobs (ARCHITECTURE.md, "DAG files"). Nothing here imports Airflow."""

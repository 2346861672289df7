"""`make airflow-cutover`: a move from a running Airflow to prime, compared with an Airflow that keeps running."""

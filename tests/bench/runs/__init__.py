"""Short runs and pipelines, beside Celery, procrastinate, Airflow, Dagster and Prefect."""

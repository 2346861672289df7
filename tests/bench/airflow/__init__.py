"""A short task of a DAG on prime and with Airflow's LocalExecutor. Asks PyPI."""

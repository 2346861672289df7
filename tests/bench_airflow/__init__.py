"""`make bench-airflow`: what a short task of a DAG costs."""

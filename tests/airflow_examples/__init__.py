"""`make airflow-examples`: the example DAGs of Airflow, in Airflow and on prime."""

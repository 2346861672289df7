"""The comparison of the values that tasks and callbacks see on Airflow and on prime."""

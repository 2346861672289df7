"""DAG files on real agents, with real Airflow as a library. `make long` tries every supported version."""

"""Cold starts: a new agent, `prime test`, and a local run beside Prefect and Dagster."""

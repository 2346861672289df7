"""Cold starts: a new agent, `prime test`, and a local run beside Luigi, Prefect and Dagster."""

"""The rendering of a job for a run: config, assets, command, items and the tables that it uses."""

"""The notifications in the run table: when one is created, and the state of its delivery."""

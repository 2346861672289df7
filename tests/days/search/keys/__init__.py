"""The search for partitioned jobs, whose keys come and go."""

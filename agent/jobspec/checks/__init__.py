"""The errors and warnings of a job that need more than its own file."""

"""Read-only views of the run table: explanations, progress and statistics."""

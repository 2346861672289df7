"""Stories in which backfills and repairs run in batches."""

"""The first page of `prime table list` beside `prime job list`, with 5,000 jobs."""

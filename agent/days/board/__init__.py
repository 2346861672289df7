"""The summaries that the web console shows: overview, list of jobs, grid and search."""

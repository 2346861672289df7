"""The indexes of the run table, which are derived from its rows and never stored."""

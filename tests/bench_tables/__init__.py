"""The cost of the list of tables."""

"""The cost of the values of functions."""

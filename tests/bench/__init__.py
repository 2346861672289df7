"""The benchmarks. `make bench NAME=x` runs the package x, and `make` lists the first line of each docstring."""

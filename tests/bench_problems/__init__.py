"""The cost of `prime problems` in a large cluster: `make bench-problems`."""

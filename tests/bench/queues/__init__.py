"""The cost of `one_per` in a long queue, and of runs that wait for their time."""

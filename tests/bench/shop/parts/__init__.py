"""The parts of the benchmark. Each module has a function `measure(bench: Bench) -> Iterable[Row]`."""

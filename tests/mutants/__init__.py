"""Mutation check: do the tests detect bugs in the consensus core?

A *mutant* is the core with one change. `listed` has bugs that others had or that are easy to make, as small patches.
`operators` generates small changes of every branch and statement. Each mutant is tried in a copy of the packages. The
tests of `tests/consensus` must detect it, or else the simulator. `equivalent` lists the mutants that behave like the
original, with the reason.

`make mutants` tries the listed bugs and a sample of the others; `scripts/mutants --help` shows the options.
`make mutants ALL=1 REPORT=1` writes the results to `build/mutants.md`.
"""

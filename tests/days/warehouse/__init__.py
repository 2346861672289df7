"""A model warehouse: weeks of a project that mixes all job keys, judged by what its tasks have written.

`specs`, `timetables` and `model` describe the project and its data, and import nothing of the product. `users` and the
checks reach the product only through `api`. `cluster` and `work` run it. docs/design/verification.md has the method.
"""

"""The analysis of SQL statements that the partition and batch checks share (docs/design/statements.md).

Only `model.py` is quick to import. The other modules need sqlglot, so import them where they are used.
"""

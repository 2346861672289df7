"""The third stage: what each group blocks, its deadlines, and the command that repairs it (docs/design/repairs.md)."""

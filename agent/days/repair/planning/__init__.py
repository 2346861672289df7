"""The second stage: which ticks enter the plan, and why the others are left out (docs/design/repairs.md)."""

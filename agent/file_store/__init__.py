"""The files that last between runs, and the changes that wait for a decision (docs/design/kept-files.md)."""

"""Kept files in a task's folder: laying them out, and finding its changes (docs/design/kept-files.md)."""

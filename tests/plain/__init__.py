"""Plain mode. These tests also run on macOS, and on Linux they simulate it (docs/design/tasks.md)."""

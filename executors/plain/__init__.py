"""Local processes with calls that Linux and macOS share, for development (docs/design/plain-mode.md)."""

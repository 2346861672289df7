"""The seeded search for false greens, false alarms and useless advice (docs/design/verification.md)."""

"""The collection of the files that an attempt leaves as artifacts (docs/design/data.md#artifacts)."""

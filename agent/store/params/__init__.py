"""The index that finds finished runs by their params (docs/design/data.md#the-param-index)."""

"""The types of the HTTP API. They exist only for the type checker, in `api.pyi`, so use them only in annotations."""

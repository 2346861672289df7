"""The mirror: finished runs in a database of the operator."""

"""The use cases that create runs: by request, by schedule and by webhook."""

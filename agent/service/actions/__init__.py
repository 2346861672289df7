"""The use cases of operators about existing runs: cancel, retry, clear, mark and repair."""

"""The warnings and notes that `job plan` and `job apply` print."""
